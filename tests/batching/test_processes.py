"""Programs with a batcher that end, get a real signal, or are killed."""

import subprocess
import sys

import pytest

import wal
from support.logs import HANG

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("kind", ["storage", "store"])]

START = """
import asyncio, atexit, itertools, os, signal, sys, threading
import wal

def entry(data=b""):
    return wal.Entry(wal.NEXT, data)

def say(text):
    os.write(1, f"{text}\\n".encode())
"""
THREADS = f"""{START}
log = wal.open_storage(sys.argv[1])[0]
batcher = wal.Batcher(log)
save, close = batcher.save, batcher.close
"""
TASKS = f"""{START}
loop = asyncio.new_event_loop()
log = loop.run_until_complete(wal.aio.open_storage(sys.argv[1]))[0]
batcher = wal.aio.Batcher(log)
save = lambda entry: loop.run_until_complete(batcher.save(entry))
close = lambda: loop.run_until_complete(batcher.close())
"""
both = pytest.mark.parametrize("start", [THREADS, TASKS], ids=["threads", "tasks"])


@pytest.fixture
def location(kind, memory):
    return memory.as_uri() if kind == "store" else str(memory)


def output(program, location):
    command = [sys.executable, "-Wignore::ResourceWarning", "-c", program, location]
    done = subprocess.run(command, capture_output=True, text=True, timeout=HANG)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.split()


def stored(location):
    storage, recovered = wal.open_storage(location)
    storage.close()
    return recovered.entries


@both
def test_saves_continue_after_the_main_thread_and_the_program_ends_without_close(start, location):
    program = """
def late():
    threading.main_thread().join()
    say(save(entry()))

say(save(entry()))
atexit.register(lambda: say(save(entry())))
threading.Thread(target=late).start()
"""
    assert output(start + program, location) == ["1", "2", "3"]
    assert len(stored(location)) == 3


def test_an_exit_function_that_runs_after_the_worker_has_ended_is_refused_a_save_and_can_close(location):
    first = """
import atexit

@atexit.register
def last():
    try:
        save(entry())
    except wal.WALClosedError:
        close()
        say("closed")
"""
    assert output(first + TASKS + "say(save(entry()))", location) == ["1", "closed"]


def test_a_del_at_exit_is_refused_a_save_and_can_close(location):
    program = """
class Service:
    def __del__(self):
        try:
            save(entry())
        except wal.WALClosedError:
            close()
            say("closed")

service = Service()
say(save(entry()))
"""
    assert output(THREADS + program, location) == ["1", "closed"]


@pytest.mark.posix("signals")
def test_a_real_signal_handler_can_save_close_and_raise(location):
    program = """
def handle(*_):
    say(save(entry()))
    close()
    raise KeyboardInterrupt

def work():
    try:
        while True:
            say(save(entry()))
    except (wal.WALClosedError, KeyboardInterrupt):
        pass

def interrupt():
    may_interrupt.acquire()
    for _ in range(10):
        say(save(entry()))
    signal.pthread_kill(threading.main_thread().ident, signal.SIGALRM)

may_interrupt = threading.Lock()
may_interrupt.acquire()
for target in [interrupt] + [work] * 8:
    threading.Thread(target=target).start()
signal.signal(signal.SIGALRM, handle)
try:
    may_interrupt.release()
    work()
except KeyboardInterrupt:
    pass
"""
    indexes = sorted(map(int, output(THREADS + program, location)))
    count = len(stored(location))
    assert len(set(indexes)) == len(indexes) >= count - 1  # the interrupted call has not printed its index
    assert indexes[-1] <= count


IN_THREADS = """
def work(caller):
    for number in itertools.count():
        data = f"{caller}.{number}"
        say(f"{save(entry(data.encode()))} {data}")

for caller in range(16):
    threading.Thread(target=work, args=(caller,)).start()
"""
IN_TASKS = """
async def work(caller):
    for number in itertools.count():
        data = f"{caller}.{number}"
        say(f"{await batcher.save(entry(data.encode()))} {data}")

tasks = [loop.create_task(work(caller)) for caller in range(16)]
loop.run_forever()
"""


@pytest.mark.posix("a killed process releases its locks at once")
@pytest.mark.parametrize("program", [THREADS + IN_THREADS, TASKS + IN_TASKS], ids=["threads", "tasks"])
def test_a_kill_loses_nothing_acknowledged(program, location):
    with subprocess.Popen([sys.executable, "-c", program, location], stdout=subprocess.PIPE) as child:
        lines = [child.stdout.readline() for _ in range(500)]
        child.kill()
        lines += child.stdout
    assert len(set(lines)) == len(lines)
    assert set(lines) <= {b"%d %b\n" % (entry.index, entry.data) for entry in stored(location)}
