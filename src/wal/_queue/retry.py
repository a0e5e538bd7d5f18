# SPDX-License-Identifier: Apache-2.0
"""When a job is retried."""

from __future__ import annotations

import math
from dataclasses import dataclass

from .._options import integer
from .._times import Duration, seconds

MAX_DELAY_S = 600.0

INTERRUPTS = KeyboardInterrupt, SystemExit, GeneratorExit
"""An attempt that ends with one of these is not counted."""


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """Exponential backoff with a limited number of attempts."""

    max_attempts: float
    first_delay_s: float

    @classmethod
    def from_options(cls, attempts: float, retry_delay_s: Duration) -> RetryPolicy:
        """Validate the options of ``Queue``."""
        limit = attempts if attempts == math.inf else integer("attempts", attempts, minimum=1)
        return cls(limit, seconds("retry_delay_s", retry_delay_s))

    def is_exhausted(self, attempts: int) -> bool:
        """Return whether a job that has failed this often is dead-lettered."""
        return attempts >= self.max_attempts

    def delay_s(self, failures: int) -> float:
        """Return the backoff after this many failures."""
        doubled = self.first_delay_s * 2.0 ** min(failures - 1, 100)
        return max(min(doubled, MAX_DELAY_S), self.first_delay_s)
