"""libpq tries with TLS and then without, so "SSL required" may only be the answer to its second attempt."""

import socket
from contextlib import closing

import pytest
import trustme

import wal
from support.backends import running
from support.servers import HOST, PgBouncer, Server, free_ports, is_listening
from support.waiting import wait_until
from wal.stores import PostgresStore

pytestmark = pytest.mark.server

SSL_REQUEST = b"\0\0\0\x08\x04\xd2\x16\x2f"


class SmallPooler(PgBouncer):
    """It requires TLS, takes one client, and has no server behind it."""

    def __init__(self, directory):
        (self.port,) = free_ports(1)
        config, certificate = directory.with_suffix(".ini"), directory.with_suffix(".pem")
        trustme.CA().issue_cert(HOST).private_key_and_cert_chain_pem.write_to_path(certificate)
        config.write_text(
            f"[databases]\nshop = host={directory} user=shop\n[pgbouncer]\nlisten_addr = {HOST}\n"
            f"listen_port = {self.port}\nunix_socket_dir =\nauth_type = any\nmax_client_conn = 1\n"
            f"client_tls_sslmode = require\nclient_tls_key_file = {certificate}\nclient_tls_cert_file = {certificate}\n"
        )
        for file in config, certificate:
            file.chmod(0o644)
        Server.__init__(self, directory.with_suffix(".log"), [self._program, config])
        self.start()
        wait_until(lambda: is_listening(self.port))


@pytest.fixture
def pooler():
    yield from running(SmallPooler)


def read(pooler, options=""):
    with closing(PostgresStore(f"host={HOST} port={pooler.port} dbname=shop user=shop {options}", "orders")) as store:
        store.series("log").read(1)


def test_a_full_pooler_that_requires_tls_is_a_passing_failure(pooler):
    with socket.create_connection((HOST, pooler.port)) as other:
        other.sendall(SSL_REQUEST)
        other.recv(1)
        with pytest.raises(wal.StoreUnavailableError, match="max_client_conn"):
            read(pooler)


def test_a_client_without_tls_is_refused(pooler):
    with pytest.raises(wal.StoreRefusedError, match="SSL required"):
        read(pooler, "sslmode=disable")
