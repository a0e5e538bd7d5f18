"""Readers of PostgreSQL, etcd and S3, with rights that the server limits to reading."""

import base64
import json
import re
import urllib.request
from contextlib import closing
from functools import partial

import pytest

import wal
from support.backends import running
from support.processes import in_child
from support.servers import Etcd, MinIO
from support.shop_kinds import both_kinds, count_orders, open_owner, open_reader
from support.shops import order, place
from wal.stores import PostgresStore

pytestmark = [pytest.mark.server, both_kinds]

S3_READING = {"s3:ListBucket", "s3:GetObject"}


@pytest.fixture
def name(request):
    """A name for this test's log and role."""
    return re.sub(r"\W", "_", request.node.name)[-60:]


# Each of these fixtures returns two functions, which connect to one log as its owner and as a viewer.


@pytest.fixture
def in_postgres(postgres, name):
    with closing(postgres.store("creates the table")) as store:
        store.series("log").create(1, b"")
    execute(postgres, f"CREATE ROLE {name} LOGIN; GRANT SELECT ON wal_objects TO {name}")
    return partial(postgres.store, name), partial(PostgresStore, f"{postgres.url}?user={name}", name)


def execute(postgres, statements):
    with pytest.importorskip("psycopg").connect(postgres.url, autocommit=True) as admin:
        admin.execute(statements)


@pytest.fixture(scope="module")
def guarded_etcd():
    """A cluster whose user ``viewer`` may read the keys below ``shops/``."""

    def ask(path, **body):
        request = urllib.request.Request(f"http://{cluster.endpoints[0]}/v3/auth/{path}", json.dumps(body).encode())
        urllib.request.urlopen(request).close()

    for cluster in running(Etcd, 1, (), (), ["--bcrypt-cost=4"]):
        for user in "root", "viewer":
            ask("user/add", name=user, password="secret")
            ask("role/add", name=user)
            ask("user/grant", user=user, role=user)
        first, end = (base64.b64encode(key).decode() for key in (b"shops/", b"shops0"))
        ask("role/grant", name="viewer", perm={"permType": "READ", "key": first, "range_end": end})
        ask("enable")
        yield cluster


@pytest.fixture
def in_etcd(guarded_etcd, name):
    connect = partial(guarded_etcd.store, f"shops/{name}", password="secret")
    return partial(connect, user="root"), partial(connect, user="viewer")


@pytest.fixture(scope="module")
def minio():
    yield from running(MinIO)


@pytest.fixture
def in_s3(minio, name):
    return partial(minio.store, name, {"s3:*"}), partial(minio.store, name, S3_READING)


@pytest.fixture(params=["in_postgres", "in_etcd", "in_s3"])
def stores(request):
    return request.getfixturevalue(request.param)


def test_a_viewer_follows_trims_and_a_takeover_and_fences_nobody(stores, kind):
    as_owner, as_viewer = stores
    with open_owner(as_owner(), kind, keep_events=False) as owner, open_reader(as_viewer(), kind) as reader:
        with pytest.raises(wal.StoreRefusedError):
            open_owner(as_viewer(), kind)
        owner.transact(place, 1, 1)
        assert reader.peek(count_orders) == 2
        for _ in range(3):  # this removes the events that the reader needs next
            owner.update(order())
            owner.snapshot()
        assert reader.peek(count_orders) == 5

        with open_owner(as_owner(), kind) as successor:
            assert reader.peek(count_orders) == 5
            with pytest.raises(wal.FencedError):
                owner.update(order())
            successor.update(order())
            assert reader.peek(count_orders) == 6
            for connect in as_viewer, as_owner:  # a reader that has the right to write fences nobody either
                with open_reader(connect(), kind) as latecomer:
                    orders = successor.update(order())
                    assert latecomer.peek(count_orders) == orders
        assert reader.peek(count_orders) == 8


@pytest.mark.parametrize("action", sorted(S3_READING))
def test_a_reader_of_s3_needs_both_actions(minio, name, kind, action):
    open_owner(minio.store(name, {"s3:*"}), kind).close()
    with pytest.raises(wal.StoreRefusedError, match="AccessDenied"):
        open_reader(minio.store(name, S3_READING - {action}), kind)


def test_a_reader_of_etcd_needs_the_keys_of_its_log(guarded_etcd, name, kind):
    open_owner(guarded_etcd.store(name, user="root", password="secret"), kind).close()
    with pytest.raises(wal.StoreRefusedError, match="permission denied"):
        open_reader(guarded_etcd.store(name, user="viewer", password="secret"), kind)


def test_a_reader_whose_grant_is_revoked_raises_until_it_is_back(postgres, in_postgres, name, kind):
    as_owner, as_viewer = in_postgres
    with open_owner(as_owner(), kind) as owner, open_reader(as_viewer(), kind) as reader:
        execute(postgres, f"REVOKE SELECT ON wal_objects FROM {name}")
        owner.update(order())
        with pytest.raises(wal.StoreRefusedError, match="permission denied"):
            reader.peek(count_orders)
        execute(postgres, f"GRANT SELECT ON wal_objects TO {name}")
        assert reader.peek(count_orders) == 1


@pytest.mark.parametrize(
    ("stores", "in_the_child"),
    [("in_postgres", "1"), ("in_etcd", "StoreRefusedError"), ("in_s3", "StoreRefusedError")],
    indirect=["stores"],
)
def test_a_forked_child_reads_or_is_refused_and_leaves_its_parent_working(stores, kind, in_the_child):
    as_owner, as_viewer = stores
    with open_owner(as_owner(), kind) as owner, open_reader(as_viewer(), kind) as reader:

        def peek_and_close():
            with reader:
                return reader.peek(count_orders)

        owner.update(order())
        assert in_child(peek_and_close) == in_the_child
        owner.update(order())
        assert reader.peek(count_orders) == 2
