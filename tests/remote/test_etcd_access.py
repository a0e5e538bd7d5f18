"""etcd: certificates, passwords, learners and quotas."""

from __future__ import annotations

import json
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import trustme

import wal
from support.servers import Etcd
from wal import Entry
from wal.stores import EtcdStore

pytestmark = pytest.mark.skipif(Etcd.missing is not None, reason=str(Etcd.missing))


@pytest.mark.slow(everywhere=True)
def test_certificates(tmp_path: Path) -> None:
    authority = trustme.CA()
    server = authority.issue_cert("127.0.0.1")
    for name, blob in {
        "ca": authority.cert_pem,
        "cert": server.cert_chain_pems[0],
        "key": server.private_key_pem,
    }.items():
        blob.write_to_path(tmp_path / name)
    client = authority.issue_cert("client")
    access: dict[str, Any] = {
        "ca": authority.cert_pem.bytes(),
        "certificate": client.cert_chain_pems[0].bytes(),
        "key": client.private_key_pem.bytes(),
    }
    options = [f"--cert-file={tmp_path}/cert", f"--key-file={tmp_path}/key", f"--trusted-ca-file={tmp_path}/ca"]
    cluster = Etcd(tmp_path / "etcd", options=[*options, "--client-cert-auth"], **access)
    try:
        with wal.open_storage(cluster.store("log"))[0] as storage:
            storage.save_entry([Entry(1)])
        for incomplete in ({}, {"ca": access["ca"]}, {**access, "ca": trustme.CA().cert_pem.bytes()}):
            with pytest.raises(wal.StoreUnavailableError):
                wal.open_storage(EtcdStore(cluster.endpoints, "log", timeout_s=0.1, **incomplete))
    finally:
        cluster.kill()


@pytest.mark.proof
def test_passwords(tmp_path: Path) -> None:
    cluster = Etcd(tmp_path / "etcd", options=["--auth-token=simple"])

    def ask(path: str, **body: Any) -> None:
        request = urllib.request.Request(f"http://{cluster.endpoints[0]}/v3/auth/{path}", json.dumps(body).encode())
        urllib.request.urlopen(request).close()

    try:
        for name in ("root", "clerk"):
            ask("user/add", name=name, password="secret")
            ask("role/add", name=name)
            ask("user/grant", user=name, role=name)
        # The keys from "orders/" up to "orders0".
        ask(
            "role/grant",
            name="clerk",
            perm={"permType": "READWRITE", "key": "b3JkZXJzLw==", "range_end": "b3JkZXJzMA=="},
        )
        with wal.open_storage(cluster.store("orders", user="clerk", password="secret"))[0] as storage:
            ask("enable")  # after the client has connected
            storage.save_entry([Entry(1)])
            shared = cluster.store("orders", user="clerk", password="secret").series("log")
            first = shared.read(1)
            cluster.kill()
            cluster.start()  # and does not know the token any more
            storage.save_entry([Entry(2)])
            with ThreadPoolExecutor(4) as pool:
                assert list(pool.map(shared.read, [1] * 4)) == [first] * 4
            assert storage.entries(1, 3) == [Entry(1), Entry(2)]

        for name, user in {
            "orders": {},
            "orders/eu": {"user": "clerk", "password": "wrong"},
            "payments": {"user": "clerk", "password": "secret"},
        }.items():
            with pytest.raises(wal.StoreRefusedError) as caught:
                wal.open_storage(cluster.store(name, **user))
            assert "secret" not in str(caught.value)
    finally:
        cluster.kill()


@pytest.mark.parametrize("code", ["UNAVAILABLE", "FAILED_PRECONDITION"])  # up to etcd 3.5, and from 3.6
def test_a_learner_is_skipped(etcd, code):
    grpc = pytest.importorskip("grpc")

    class Learner(grpc.GenericRpcHandler):
        def service(self, _):
            reason = "etcdserver: rpc not supported for learner"
            return grpc.unary_unary_rpc_method_handler(lambda _, call: call.abort(grpc.StatusCode[code], reason))

    with ThreadPoolExecutor(1) as pool:
        learner = grpc.server(pool, [Learner()])
        port = learner.add_insecure_port("127.0.0.1:0")
        learner.start()
        try:
            with wal.open(f"etcd://127.0.0.1:{port},{etcd.endpoints[0]}/learner-{code}") as log:
                assert log.append(b"order") == 1
        finally:
            learner.stop(0).wait()


@pytest.mark.slow(everywhere=True)
def test_a_full_cluster_refuses_and_has_exactly_what_was_acknowledged(tmp_path):
    cluster = Etcd(tmp_path / "etcd", options=["--quota-backend-bytes=1000000"])
    try:
        with wal.open(cluster.store("full")) as log:
            with pytest.raises(wal.WALFailedError, match=r"space exceeded.*--quota-backend-bytes") as caught:
                list(map(log.append, [bytes(100_000)] * 1000))
            assert isinstance(caught.value.__cause__, wal.StoreRefusedError)
            with wal.open(cluster.store("full"), "r") as reader:
                assert len(reader) == len(log) > 0
    finally:
        cluster.kill()
