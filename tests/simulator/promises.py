"""
What the actors were told, and the checks that compare it with what they find later. The kinds of violation are:

lost-save     An acknowledged value or job is missing, or its index has another value.
two-owners    A save or a commit that began after a takeover had returned was acknowledged.
stale         An opener or a reader finds less than was acknowledged before its call.
short-read    A reader ends before the last value that was acknowledged before its call, without an error.
skip          A reader or a consumer passes over a value without an error.
torn          A reader's state has a part of a transaction.
repeat        A job is delivered after its completion was acknowledged.
false-alarm   A healthy log is reported as damaged, a healthy store is refused, or another error escapes.
no-progress   The run does not end.
"""

from dataclasses import dataclass


@dataclass
class Tenure:
    """One opening of a log or a consumer. The numbers are steps of the scheduler."""

    name: str
    began: int
    returned: int
    last_save_began: int = -1


class Tenures:
    """The successive owners of one log or one consumer."""

    def __init__(self, scheduler):
        self._scheduler, self._tenures = scheduler, []

    def opened(self, name, began):
        self._tenures.append(Tenure(name, began, self._scheduler.steps))
        return self._tenures[-1]

    def confirmed(self, tenure, began):
        """Note that a call which only the owner can complete has succeeded."""
        for other in self._tenures:
            # Of two openings that overlap, either may win. A save shows which one did.
            is_successor = max(other.began, other.last_save_began) >= tenure.returned
            if other is not tenure and is_successor and other.returned <= began:
                self._scheduler.fail("two-owners", f"{tenure.name} is acknowledged after {other.name} has taken over")
        tenure.last_save_began = began


class Values:
    """
    The values of one log.

    Attributes:
        last_index: The last one that was acknowledged.
        trimmed_before: Somebody has asked to remove the values before this index.
    """

    def __init__(self, scheduler):
        self._scheduler, self._values = scheduler, {}
        self.last_index, self.trimmed_before = 0, 1

    def acknowledged(self, index, value):
        self.seen(index, value)
        self.last_index = max(self.last_index, index)

    def seen(self, index, value):
        """Note what a reader has got. Readers see only durable values, so it must stay."""
        if self._values.setdefault(index, value) != value:
            self._scheduler.fail("lost-save", f"value {index} was {self._values[index]}, and is {value}")

    def seen_in_order(self, expected_index, index, value):
        if index != expected_index:
            self._scheduler.fail("skip", f"a reader gets value {index} instead of {expected_index}")
        self.seen(index, value)
        self._scheduler.point("value")

    def check_final(self, found, first_index=1):
        """Check the values that the log has in the end, by index."""
        if first_index > self.trimmed_before:
            self._scheduler.fail("lost-save", f"the log starts at {first_index}, not at {self.trimmed_before}")
        for index, value in self._values.items():
            if index >= first_index and found.get(index) != value:
                self._scheduler.fail("lost-save", f"value {index} was {value}, and is {found.get(index)} in the end")
