"""
A storage on three etcd members that are cut off from each other again and again.

``test_servers.py`` runs this alone in a network namespace. Each member lives in one of its own, which is connected to
one of two bridges. This process is at the first one. So members at the other bridge see only each other, and nobody is
told that a connection has ended.
"""

from __future__ import annotations

import random
import subprocess
import sys
import time
from collections.abc import Collection
from contextlib import ExitStack
from pathlib import Path

from remote.work import Work
from support.servers import Etcd

MEMBERS = 3
ELECTION_S = 2.5
"""After this time, a majority has a new leader."""


def ip(command: str, prefix: Collection[str] = ()) -> None:
    subprocess.run([*prefix, "ip", *command.split()], check=True)


def add_host(number: int, host: str, undo: ExitStack) -> list[str]:
    """Create the network namespace of a member. Return what must precede a command that runs there."""
    # /proc has the process ids of the host. Mounting another would take a mount namespace, which would keep the file
    # systems of concurrent power-cut tests mounted.
    script = "read id rest </proc/self/stat; echo $id; exec sleep infinity"
    holder = subprocess.Popen(["unshare", "--net", "sh", "-c", script], stdout=subprocess.PIPE, text=True)
    undo.callback(holder.kill)
    assert holder.stdout is not None
    id_on_host = int(holder.stdout.readline())  # now the namespace exists
    prefix = ["nsenter", f"--net=/proc/{id_on_host}/ns/net"]
    ip(f"link add member{number} type veth peer name eth0 netns {holder.pid}")
    for command in ("link set lo up", f"addr add {host}/24 dev eth0", "link set eth0 up"):
        ip(command, prefix)
    ip(f"link set member{number} master near up")
    return prefix


def cut_off(members: Collection[int]) -> None:
    """Let these members see only each other."""
    for number in range(MEMBERS):
        ip(f"link set member{number} master {'far' if number in members else 'near'}")


def main(directory: str, rounds: str) -> None:
    with ExitStack() as undo:
        ip("link set lo up")
        for bridge in ("near", "far"):
            ip(f"link add {bridge} type bridge")
            ip(f"link set {bridge} up")
        # By default, a bridge takes the lowest MAC address of its ports, so a cut could change it, and delay replies.
        ip("link set near address 02:00:00:00:00:01")
        ip("addr add 10.99.0.1/24 dev near")
        hosts = [f"10.99.0.{number + 2}" for number in range(MEMBERS)]
        prefixes = [add_host(number, host, undo) for number, host in enumerate(hosts)]
        cluster = Etcd(Path(directory), MEMBERS, hosts, prefixes)
        undo.callback(cluster.kill)
        with Work(lambda: cluster.store("log", request_timeout_s=1.0, timeout_s=60.0)) as work:
            for _ in range(int(rounds)):
                work.wait_for(random.randrange(1, 200))
                cut_off([cluster.leader()])
                work.wait_for(100)  # the other two go on
                cut_off([])

                work.wait_for(random.randrange(1, 200))
                leader = cluster.leader()
                cut_off(set(range(MEMBERS)) - {leader})
                # The reply to a save that was committed before the cut can arrive at any time. Work.check finds out
                # whether such a save was kept.
                submitted = work.submitted
                time.sleep(ELECTION_S)
                newest = max(int(entry.data) for entry in work.acknowledged.copy())
                assert newest <= submitted, f"save {newest} was acknowledged, though the cut came after {submitted}"
                cut_off([])
            work.wait_for(100)
        work.check(cluster.store("log"))


if __name__ == "__main__":
    main(*sys.argv[1:])
