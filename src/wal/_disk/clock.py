# SPDX-License-Identifier: Apache-2.0
"""The clock for timeouts, which keeps running while an application's tests freeze time."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from functools import partial

# freezegun replaces every module attribute that is time.monotonic, but does not look inside a partial. It may also be
# active already when this module is imported.
monotonic: Callable[[], float] = partial(getattr(sys.modules.get("freezegun.api"), "real_monotonic", time.monotonic))
"""``time.monotonic`` for deadlines: a frozen clock would never reach one."""
