"""
Real servers on loopback, with free ports and data of their own.

Each server is the child of a keeper: a small process that kills it when its standard input ends. So no server outlives
the tests, even if these are killed.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import wal
from support.waiting import wait_until
from wal._disk.system import is_root
from wal._remote.stores.etcd import parse
from wal.stores import EtcdStore, ObjectStore, PostgresStore

HOST = "127.0.0.1"
STATUS = "/etcdserverpb.Maintenance/Status"

KEEPER = """
import signal, subprocess, sys, threading
log, stop, user, *command = sys.argv[1:]
with open(log, "ab") as output:
    server = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, user=user or None)
print(server.pid, flush=True)
threading.Thread(target=lambda: (sys.stdin.read(), server.send_signal(signal.Signals[stop])), daemon=True).start()
server.wait()
"""


def what_is_missing(program, install, client):
    """Return why a server cannot be tested, or ``None``."""
    if os.name != "posix":
        return "posix only: the test servers are controlled with signals"
    if not program:
        return f"the server is not installed: {install}"
    return None if find_spec(client) else f"{client} is not installed for this interpreter"


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


def free_ports(count: int) -> list[int]:
    with ExitStack() as sockets:
        free = [sockets.enter_context(socket.socket()) for _ in range(count)]
        for one in free:
            one.bind((HOST, 0))
        return [one.getsockname()[1] for one in free]


class Server:
    """A program that can be killed, paused, and started again. SIGKILL takes all that it has not synced to the disk
    cache; it does not test power cuts."""

    stop_signal = "SIGKILL"
    user = ""

    def __init__(self, log: Path, command: Sequence[str | Path]) -> None:
        self.log = log
        self.command = command
        self.keeper: subprocess.Popen[str] | None = None
        self.pid = 0

    def start(self) -> None:
        self.keeper = subprocess.Popen(
            [sys.executable, "-I", "-S", "-c", KEEPER, self.log, self.stop_signal, self.user, *self.command],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        assert self.keeper.stdout is not None
        self.pid = int(self.keeper.stdout.readline())

    def kill(self) -> None:
        """Kill the server. When this returns, it is gone. A second call does nothing."""
        if self.keeper is not None:
            self.keeper.communicate()
            self.keeper = None

    def pause(self) -> None:
        """The server keeps its connections, and does not answer."""
        os.kill(self.pid, signal.SIGSTOP)

    def resume(self) -> None:
        os.kill(self.pid, signal.SIGCONT)


class Etcd:
    """An etcd cluster."""

    missing = what_is_missing(shutil.which("etcd"), "apt-get install etcd-server", "grpc")

    def __init__(
        self,
        directory: Path,
        members: int = 1,
        hosts: Sequence[str] = (),
        prefixes: Sequence[Sequence[str]] = (),
        options: Sequence[str | Path] = (),
        **access: Any,
    ) -> None:
        directory.mkdir(parents=True)
        self.access, scheme = access, "https" if access else "http"
        ports = free_ports(2 * members)
        hosts = hosts or [HOST] * members
        self.endpoints = [f"{host}:{port}" for host, port in zip(hosts, ports, strict=False)]
        peers = [f"http://{host}:{port}" for host, port in zip(hosts, ports[members:], strict=True)]
        cluster = ",".join(f"m{number}={peer}" for number, peer in enumerate(peers))
        self.members = [
            Server(
                directory / f"m{number}.log",
                [
                    *(prefixes[number] if prefixes else ()),
                    *("etcd", "--name", f"m{number}", "--data-dir", directory / f"m{number}", "--log-level=warn"),
                    *("--listen-client-urls", f"{scheme}://{endpoint}"),
                    *("--advertise-client-urls", f"{scheme}://{endpoint}"),
                    *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", cluster),
                    *("--heartbeat-interval=50", "--election-timeout=500", "--logger=zap", *options),
                ],
            )
            for number, (endpoint, peer) in enumerate(zip(self.endpoints, peers, strict=True))
        ]
        self.start()

    def store(self, name: str, **options: Any) -> EtcdStore:
        return EtcdStore(self.endpoints, name, **self.access, **options)

    def start(self) -> None:
        for member in self.members:
            member.start()
        wait_until(self._answers)

    def _answers(self) -> bool:
        try:
            self.store("probe").series("log").read(1)
        except wal.StoreUnavailableError:
            return False
        except wal.StoreRefusedError:
            return True
        return True

    def leader(self) -> int:
        """Wait until a member says that it is the leader, and return its number."""
        leaders: list[int] = []

        def find() -> bool:
            for number, endpoint in enumerate(self.endpoints):
                with suppress(wal.StoreUnavailableError):
                    status = EtcdStore([endpoint], "-", request_timeout_s=0.5).call(STATUS, b"")
                    if status.get(4) == parse(status[1][0])[2]:
                        leaders.append(number)
            return bool(leaders)

        wait_until(find)
        return leaders[-1]

    def kill(self) -> None:
        for member in self.members:
            member.kill()


class Postgres(Server):
    """A PostgreSQL server."""

    _programs = max(Path("/usr/lib/postgresql").glob("*/bin"), default=None, key=lambda path: float(path.parts[-2]))
    missing = what_is_missing(_programs, "apt-get install postgresql", "psycopg")
    stop_signal = "SIGQUIT"  # end at once, without a checkpoint; SIGKILL would leave its children
    user = "postgres" if _programs and is_root() else ""  # it refuses to run as root

    def __init__(self, directory: Path) -> None:
        assert self._programs is not None
        (self.port,) = free_ports(1)
        data = directory / "data"
        directory.mkdir(parents=True)
        if self.user:
            shutil.chown(directory, self.user)
        subprocess.run(
            [self._programs / "initdb", "-D", data, "-A", "trust", "-U", "postgres", "--no-sync"],
            check=True,
            stdout=subprocess.DEVNULL,
            user=self.user or None,
        )
        super().__init__(
            directory.with_suffix(".log"),
            [
                *(self._programs / "postgres", "-D", data, "-h", HOST, "-p", str(self.port)),
                *("-k", "", "-c", "shared_buffers=16MB"),
            ],
        )
        self.start()

    def start(self) -> None:
        super().start()
        assert self._programs is not None
        ready: list[str | Path] = [self._programs / "pg_isready", "-q", "-h", HOST, "-p", str(self.port)]
        wait_until(lambda: subprocess.run(ready, check=False).returncode == 0)

    @property
    def url(self) -> str:
        return f"postgresql://postgres@{HOST}:{self.port}/postgres"

    def store(self, name: str, **options: Any) -> PostgresStore:
        return PostgresStore(self.url, name, **options)


class S3(Server):
    """A SeaweedFS server, which speaks the protocol of S3, with one bucket."""

    _program = shutil.which("weed")
    missing = what_is_missing(_program, "micromamba install -c conda-forge seaweedfs", "obstore")

    def __init__(self, directory: Path, *, volume_bytes: int = 64_000_000) -> None:
        assert self._program is not None
        parts = ("master", "volume", "filer", "s3")
        ports = free_ports(2 * len(parts))
        self.ports, self.port = ports, ports[3]
        directory.mkdir(parents=True)
        credentials = [{"accessKey": "key", "secretKey": "secret"}]
        users = {"identities": [{"name": "test", "credentials": credentials, "actions": ["Admin", "Read", "Write"]}]}
        Path(directory, "users.json").write_text(json.dumps(users))
        usage = subprocess.run([self._program, "server", "-h"], capture_output=True, text=True).stderr
        disabled = "-s3.port.iceberg=0", "-s3.port.lance=0", "-master.telemetry=false"
        super().__init__(
            directory / "log",
            [
                *(self._program, "server", f"-dir={directory}", f"-ip={HOST}", "-filer", "-s3"),
                *(f"-s3.config={directory}/users.json", "-volume.max=20"),
                f"-master.volumeSizeLimitMB={volume_bytes // 1_000_000}",
                *(flag for flag in disabled if flag.partition("=")[0] in usage),  # these depend on the version
                *(f"-{part}.port={port}" for part, port in zip(parts, ports, strict=False)),
                *(f"-{part}.port.grpc={port}" for part, port in zip(parts, ports[4:], strict=True)),
            ],
        )
        self.start()

    def start(self) -> None:
        super().start()
        wait_until(self._has_bucket)

    def kill(self) -> None:
        super().kill()
        for port in self.ports:
            for leftover in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):
                leftover.unlink(missing_ok=True)

    def _has_bucket(self) -> bool:
        with suppress(wal.StoreUnavailableError, wal.StoreRefusedError):
            # The first write creates the bucket. Version 4.18 then stalls writes until 15 seconds after its start.
            probe = self.store("probe", request_timeout_s=0.5).series("log")
            for _ in range(2):
                probe.create(time.time_ns(), b"probe")
            return True
        return False

    def store(self, name: str, **options: Any) -> ObjectStore:
        return ObjectStore(
            f"s3://bucket/{name}",
            config={
                "endpoint": f"http://{HOST}:{self.port}",
                "access_key_id": "key",
                "secret_access_key": "secret",
                "region": "us-east-1",
            },
            **options,
        )


class MinIO(Server):
    """A MinIO server with one bucket. It enforces the policies of S3."""

    missing = what_is_missing(shutil.which("minio"), "micromamba install -c conda-forge minio-server", "obstore")
    _user = _password = "dummy-root"

    def __init__(self, directory):
        (self.port,) = free_ports(1)
        self._host = f"{HOST}:{self.port}"
        super().__init__(
            directory.with_suffix(".log"),
            [
                *("env", f"MINIO_ROOT_USER={self._user}", f"MINIO_ROOT_PASSWORD={self._password}"),
                *("MINIO_UPDATE=off", "MINIO_CALLHOME_ENABLE=off", "MINIO_BROWSER=off"),
                *("minio", "server", "--quiet", "--address", self._host),
                *("--certs-dir", directory.with_name("certs"), directory),
            ],
        )
        self.start()
        wait_until(self._accepts, "s3", "PUT", "/bucket")
        wait_until(self._accepts, "sts", "POST", "/", b"Action=AssumeRole&Version=2011-06-15")  # roles start later

    def _accepts(self, *request):
        with suppress(OSError):
            self._request(*request)
            return True
        return False

    def _request(self, service, method, path, body=b""):
        """obstore creates neither buckets nor credentials, so sign the request here (Signature Version 4)."""
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = {"host": self._host, "x-amz-content-sha256": digest, "x-amz-date": now}
        names, scope = ";".join(headers), f"{now[:8]}/us-east-1/{service}/aws4_request"
        canonical = "\n".join([method, path, "", *map(":".join, headers.items()), "", names, digest])
        text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(canonical.encode()).hexdigest()])
        key = f"AWS4{self._password}".encode()
        for part in *scope.split("/"), text:
            key = hmac.digest(key, part.encode(), "sha256")
        headers["authorization"] = (
            f"AWS4-HMAC-SHA256 Credential={self._user}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
        )
        request = urllib.request.Request(f"http://{self._host}{path}", body, headers, method=method)
        try:
            with urllib.request.urlopen(request) as response:
                return response.read().decode()
        except urllib.error.HTTPError as error:
            error.close()  # it holds the response, and so the socket
            raise

    def store(self, name, actions):
        """Return a store whose role has only these actions, on the bucket and on the objects of this log."""
        resources = ["arn:aws:s3:::bucket", f"arn:aws:s3:::bucket/{name}/*"]
        statement = {"Effect": "Allow", "Action": sorted(actions), "Resource": resources}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        form = urllib.parse.urlencode({"Action": "AssumeRole", "Version": "2011-06-15", "Policy": policy})
        role = dict(re.findall(r"<(\w+)>([^<]*)</", self._request("sts", "POST", "/", form.encode())))
        config = {"access_key_id": role["AccessKeyId"], "secret_access_key": role["SecretAccessKey"]}
        config |= {"session_token": role["SessionToken"], "endpoint": f"http://{self._host}", "region": "us-east-1"}
        return ObjectStore(f"s3://bucket/{name}", config=config, poll_s=0.05)


class PgBouncer(Server):
    """A transaction pooler in front of a PostgreSQL server. It rotates through its sessions."""

    _program = shutil.which("pgbouncer") or shutil.which("pgbouncer", path="/usr/sbin")
    missing = what_is_missing(_program, "apt-get install pgbouncer", "psycopg")
    user = Postgres.user

    def __init__(self, directory, postgres):
        """``url`` leads to the database ``pooled``. With ``blue`` or ``green`` instead, it connects as that role."""
        (self.port,) = free_ports(1)
        self.url = f"postgresql://postgres@{HOST}:{self.port}/pooled"
        config = directory.with_suffix(".ini")
        config.write_text(
            f"[databases]\npooled = host={HOST} port={postgres.port} user=postgres\n"
            f"blue = host={HOST} port={postgres.port} user=blue dbname=roles\n"
            f"green = host={HOST} port={postgres.port} user=green dbname=roles\n"
            f"[pgbouncer]\nlisten_addr = {HOST}\nlisten_port = {self.port}\nunix_socket_dir =\n"
            "auth_type = any\npool_mode = transaction\nserver_round_robin = 1\n"
        )
        config.chmod(0o644)
        super().__init__(directory.with_suffix(".log"), [self._program, config])
        self.start()
        wait_until(lambda: is_listening(self.port))

    def store(self, name, **options):
        return PostgresStore(self.url, name, **options)


class Azurite(Server):
    """The Azure Blob Storage emulator, with two accounts that each have the container ``logs``."""

    missing = what_is_missing(shutil.which("azurite-blob"), "npm install -g azurite", "obstore")
    _key = base64.b64encode(b"dummy").decode()

    def __init__(self, directory):
        (self.port,) = free_ports(1)
        super().__init__(
            directory.with_suffix(".log"),
            [
                *("env", f"AZURITE_ACCOUNTS=east:{self._key};west:{self._key}", "azurite-blob"),
                *("--blobHost", HOST, "--blobPort", str(self.port)),
                *("--disableTelemetry", "--inMemoryPersistence", "--silent"),
            ],
        )
        self.start()
        wait_until(lambda: is_listening(self.port))
        for account in "east", "west":
            self._create_container(account)

    def _create_container(self, account):
        """obstore cannot create containers, so sign the request with an account SAS."""
        sas = {"sp": "rwdlac", "ss": "b", "srt": "sco", "se": "2099-01-01T00:00:00Z", "sv": "2019-12-12"}
        signed = "\n".join([account, sas["sp"], sas["ss"], sas["srt"], "", sas["se"], "", "", sas["sv"], ""])
        sas["sig"] = base64.b64encode(hmac.digest(b"dummy", signed.encode(), "sha256"))
        url = f"http://{HOST}:{self.port}/{account}/logs?restype=container&{urllib.parse.urlencode(sas)}"
        urllib.request.urlopen(urllib.request.Request(url, method="PUT")).close()

    def store(self, name, account="east", key=_key, container="logs", **options):
        config = {"endpoint": f"http://{HOST}:{self.port}/{account}", "account_name": account, "account_key": key}
        return ObjectStore(f"az://{container}/{name}", config=config, **options)
