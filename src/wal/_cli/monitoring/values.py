# SPDX-License-Identifier: Apache-2.0
"""Look up values in a log that is watched for a long time."""

from contextlib import suppress

from ..._errors import WALError
from ..._values.local.cursor import LocalValues
from ..._values.local.locator import Locator


class WatchedValues(LocalValues):
    """Keeps no file open, since there may be thousands of logs. So it does not notice if its log is replaced."""

    _locator: Locator | None = None

    def locator(self) -> Locator:
        self._locator = self._locator or Locator(self._fs, self.path)
        return self._locator

    def appended_s(self, index: int) -> float | None:
        """Return when a value was appended, or ``None`` if it cannot be read."""
        with suppress(WALError, FileNotFoundError):
            if (time_ns := self.time_of(index)) is not None:
                return time_ns / 1e9
        self._locator = None  # what it has cached may be about an earlier log
        return None
