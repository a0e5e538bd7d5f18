"""
Run several actors, one at a time, in an order that a seed determines.

An actor stands for a process, and has a thread only because the library blocks. It gives up its turn at *scheduling
points*: before each request, in each sleep, and after each call. It may also *pause* there, until the others have
done something that could hurt it, such as a trim (see ``aims``). Time is simulated.
"""

import threading
from collections import Counter
from contextlib import suppress

MAX_STEPS = 20_000


class RunIsOver(BaseException):
    """Unwinds an actor after a violation."""


class Actor:
    def __init__(self, name, role, script, starts_after, is_slow):
        self.name, self.role, self.script, self.is_slow = name, role, script, is_slow
        self.paused_until = "calls", starts_after  # an event, and its count
        self.pauses_at = None  # the kind of request at which it pauses next, whatever the aim
        self.turn = threading.Lock()
        self.turn.acquire()


class Scheduler:
    """
    Attributes:
        now: The simulated time, in seconds.
        steps: How many scheduling points have passed. It orders the calls of different actors.
        violation: The kind and the description of the first broken promise, or ``None``.
        trace: What has happened, or ``None`` if that is not recorded.
    """

    def __init__(self, random, aim, *, is_traced=False):
        self.random = random
        self.now, self.steps, self.events = 1000.0, 0, Counter()
        self.violation = None
        self.trace = [] if is_traced else None
        self._step_s = random.choice([0.0001, 0.001, 0.02])
        self._switch_chance = random.choice([0, 0, 0, 0.02, 0.2])
        self._slow_roles, self._pauses = aim.slow_roles, random.sample(aim.pauses, 2)
        self._pause_chances = {request: random.choice(chances) for request, chances in aim.pause_chances.items()}
        self._actors, self._current = [], None
        self._finished = threading.Semaphore(0)

    @property
    def role(self):
        """The role of the actor that is running."""
        return self._current.role

    def spawn(self, name, role, script, *, starts_after=0):
        """Add an actor, which starts after so many calls of the others. The aim says which roles pause."""
        self._actors.append(Actor(name, role, script, starts_after, role in self._slow_roles))

    def play(self):
        """Run the actors until all have ended."""
        threads = [threading.Thread(target=self._act, args=[actor], daemon=True) for actor in self._actors]
        for thread in threads:
            thread.start()
        self._pass_turn(None)
        self._finished.acquire()
        for thread in threads:
            thread.join()

    def note(self, message, *arguments):
        """Add a line to the trace."""
        if self.trace is not None and not self.violation:
            self.trace.append(f"{self.steps:5} {self._current.name:5} {message % arguments}")

    def fail(self, kind, description):
        """Report a violation, and end the run."""
        self.note("VIOLATION %s: %s", kind, description)
        self.violation = self.violation or (kind, description)
        raise RunIsOver

    def point(self, request, weight=1):
        """Let anything else happen before the current actor continues. ``weight`` scales its chance to pause."""
        if self.violation:
            raise RunIsOver
        self.steps += 1
        self.now += self._step_s
        if self.steps > MAX_STEPS:
            self.fail("no-progress", f"not finished after {MAX_STEPS:,} steps")
        actor, random = self._current, self.random
        if len(self._actors) == 1:
            return
        chance = self._pause_chances.get(request, 0) * weight if actor.is_slow else 0
        if (request == actor.pauses_at and weight) or (chance and random.random() < chance):
            self._pause(actor)
        elif request not in ("sleep", "call") and random.random() >= self._switch_chance and not self._woken():
            return
        self._pass_turn(actor)
        if self.violation:
            raise RunIsOver

    def returned(self, description, *events):
        """Note that a call of the library has ended."""
        self.note("== %s", description)
        for event in "calls", *events:
            self.events[event] += 1
        self.point("call")

    def pause_at_next(self, request):
        """Make the current actor pause at its next request of this kind."""
        self._current.pauses_at = request

    def wait_for(self, event, count):
        """Let the others run until an event has happened so many more times, or until none of them can."""
        self._current.paused_until = event, self.events[event] + count
        self.point("sleep")

    def sleep(self, seconds):
        self.now += seconds
        self.point("sleep")

    def _pause(self, actor):
        event, count = self.random.choice(self._pauses)
        actor.paused_until, actor.pauses_at = (event, self.events[event] + count), None
        self.now += self.random.choices([0, 1.5, 70], [34, 5, 1])[0]  # enough for the library's periodic checks
        self.note("(pauses for %d more %s)", count, event)

    def _woken(self):
        events = self.events
        return [each for each in self._actors if (until := each.paused_until) and events[until[0]] >= until[1]]

    def _pass_turn(self, actor):
        """Let some actor run, and wait until it is this one's turn again, unless it is ``None``."""
        if not self._actors:
            self._finished.release()
            return
        ready = self._woken() or [each for each in self._actors if not each.paused_until] or self._actors
        following = self._current = self.random.choice(ready)
        following.paused_until = None
        if following is not actor:
            following.turn.release()
            if actor:
                actor.turn.acquire()

    def _act(self, actor):
        actor.turn.acquire()
        try:
            with suppress(RunIsOver):
                try:
                    actor.script()
                except Exception as error:
                    self.fail("false-alarm", f"{actor.name} gets {type(error).__name__}: {error}")
        finally:
            self._actors.remove(actor)
            self._pass_turn(None)
