"""
Write to a three-member etcd cluster while each member, including the leader, is killed in turn.

Saves block during leader elections. Finally a second owner recovers every acknowledged save and fences the first.

Needs ``etcd`` (on Debian: ``apt-get install etcd-server``) and ``pip install grpcio``.
"""

import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import wal


def free_port() -> int:
    """Return an unused port."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port: int = free.getsockname()[1]
        return port


class Cluster:
    """Three members on this machine."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.clients = [f"127.0.0.1:{free_port()}" for _ in range(3)]
        self.peers = [f"http://127.0.0.1:{free_port()}" for _ in range(3)]
        self.members = [self.start(number) for number in range(3)]

    def start(self, number: int) -> subprocess.Popen[bytes]:
        client, peer = f"http://{self.clients[number]}", self.peers[number]
        cluster = ",".join(f"m{number}={peer}" for number, peer in enumerate(self.peers))
        return subprocess.Popen(
            [
                *("etcd", "--name", f"m{number}", "--data-dir", self.directory / f"m{number}"),
                *("--listen-client-urls", client, "--advertise-client-urls", client),
                *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", cluster),
            ],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )

    def kill(self, number: int) -> None:
        self.members[number].kill()
        self.members[number].wait()


class Writer(threading.Thread):
    """Saves entries one at a time, and counts the acknowledgements."""

    def __init__(self, storage: wal.Storage) -> None:
        super().__init__()
        self.storage = storage
        self.acknowledged = 0
        self.longest_s = 0.0
        self.is_done = False

    def run(self) -> None:
        while not self.is_done:
            started = time.perf_counter()
            self.storage.save_entry([wal.Entry(self.acknowledged + 1)])
            self.acknowledged += 1
            self.longest_s = max(self.longest_s, time.perf_counter() - started)

    def wait_for(self, saves: int) -> None:
        end = self.acknowledged + saves
        while self.acknowledged < end and self.is_alive():
            time.sleep(0.01)


def run(cluster: Cluster) -> int:
    """Return 1 if a save was lost."""
    url = f"etcd://{','.join(cluster.clients)}/demo"
    storage, _ = wal.open_storage(url)
    writer = Writer(storage)
    writer.start()
    for number in range(3):
        writer.wait_for(200)
        cluster.kill(number)
        print(f"member {number} was killed after {writer.acknowledged} saves", flush=True)
        writer.wait_for(200)
        cluster.members[number] = cluster.start(number)
    writer.is_done = True
    writer.join()
    print(f"{writer.acknowledged} saves were acknowledged; the longest took {writer.longest_s:.1f} s")

    second, recovered = wal.open_storage(url)
    print(f"the second owner finds {len(recovered.entries)}")
    try:
        storage.save_entry([wal.Entry(writer.acknowledged + 1)])
    except wal.FencedError as error:
        print(f"the first owner cannot save any more: {error}")
    else:
        return 1
    finally:
        storage.close()
        second.close()
    return int(len(recovered.entries) != writer.acknowledged)


def main() -> int:
    """Run the cluster in a temporary directory."""
    if shutil.which("etcd") is None:
        sys.exit("etcd is missing (on Debian: apt-get install etcd-server)")
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(Path(directory))
        try:
            return run(cluster)
        finally:
            for number in range(3):
                cluster.kill(number)


if __name__ == "__main__":
    sys.exit(main())
