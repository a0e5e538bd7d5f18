"""Leave a caller in doubt about the outcome of a call."""

import sys
from contextlib import contextmanager

import pytest


@contextmanager
def interrupted_after(target, method):
    """Expect the block to be ended by a Ctrl-C that arrives just when a method has done its work."""
    call = getattr(target, method)

    def interrupted(*arguments, **options):
        call(*arguments, **options)
        raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(target, method, interrupted)
        yield


def time_out_in_handler(*_):
    """Raise ``TimeoutError`` from a function that is called like a signal handler."""

    def handler(number, frame):
        raise TimeoutError

    handler(0, sys._getframe())
