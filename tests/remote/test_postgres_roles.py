"""A role sees the one log at a URL or is refused, directly or behind a pooler. It never gets a second, empty one."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

import wal
from support.commands import run
from support.logs import HANG
from support.tasks import run as run_in_loop
from support.waiting import wait_until
from wal._cli.exits import Exit

psycopg = pytest.importorskip("psycopg")

ROLES = "blue", "green"


def direct_url(postgres, role):
    return f"{postgres.url.rpartition('/')[0]}/roles?user={role}"


@pytest.fixture
def admin(postgres):
    """A connection to a new database, in which each role has a schema."""
    with psycopg.connect(postgres.url, autocommit=True) as server:
        server.execute("CREATE DATABASE roles")
        server.execute("CREATE ROLE blue LOGIN; CREATE ROLE green LOGIN")
        with psycopg.connect(direct_url(postgres, "postgres"), autocommit=True) as admin:
            admin.execute("CREATE SCHEMA AUTHORIZATION blue; CREATE SCHEMA AUTHORIZATION green")
            yield admin
        server.execute("DROP DATABASE roles WITH (FORCE)")
        server.execute("DROP ROLE blue, green")


@pytest.fixture(params=["postgres", "pgbouncer"])
def url_of(request, postgres, admin):
    if request.param == "postgres":
        return lambda role: f"{direct_url(postgres, role)}&log=orders"
    pooler = request.getfixturevalue("pgbouncer").url.rpartition("/")[0]
    return lambda role: f"{pooler}/{role}?log=orders"


def schemas(admin):
    return [name for (name,) in admin.execute("SELECT schemaname FROM pg_tables WHERE tablename = 'wal_objects'")]


def append(url, value):
    """Return all values of the log."""
    with wal.open(url) as log:
        log.append(value)
        return log[1:]


def test_the_second_role_is_refused_until_it_sees_the_table(admin, url_of, tmp_path):
    async def main():
        with pytest.raises(wal.StoreRefusedError, match="role green does not see"):
            await wal.aio.open(url_of("green"))

    append(url_of("blue"), b"blue")
    with pytest.raises(wal.StoreRefusedError, match=r"in blue\.wal_objects.*grant it access.*its search_path"):
        wal.open(url_of("green"))
    run_in_loop(main)
    wal.open(tmp_path / "log").close()
    assert run("copy", tmp_path / "log", url_of("green"))[0] == Exit.SYSTEM
    assert schemas(admin) == ["blue"]

    admin.execute("GRANT USAGE ON SCHEMA blue TO green")
    admin.execute("GRANT SELECT, INSERT, UPDATE, DELETE ON blue.wal_objects TO green")
    admin.execute("ALTER ROLE green SET search_path = green, blue")
    admin.execute("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = 'green'")  # pooled
    assert append(url_of("green"), b"green") == [b"blue", b"green"]


def test_a_separate_table_is_asked_for_once_and_found_from_then_on(admin, url_of, postgres, monkeypatch):
    append(url_of("blue"), b"blue")
    with pytest.raises(wal.StoreRefusedError, match="once without a pooler, with PGOPTIONS=-csearch_path=SCHEMA"):
        wal.open(url_of("green"))
    with monkeypatch.context() as patch:
        patch.setenv("PGOPTIONS", "-csearch_path=green")
        append(f"{direct_url(postgres, 'green')}&log=orders", b"green")
    assert [append(url_of(role), b"more") for role in ROLES] == [[b"blue", b"more"], [b"green", b"more"]]


def test_the_tables_that_version_1_has_created_are_still_found(admin, url_of):
    for role in ROLES:
        admin.execute(
            f"CREATE TABLE {role}.wal_objects (series text, number bigint, data bytea NOT NULL,"
            f" PRIMARY KEY (series, number)); ALTER TABLE {role}.wal_objects OWNER TO {role}"
        )
    assert [append(url_of(role), role.encode()) for role in ROLES] == [[b"blue"], [b"green"]]


@pytest.mark.parametrize(
    "setup",
    [
        "SELECT",
        "ALTER DATABASE roles SET default_transaction_isolation = 'repeatable read'",
        "DROP SCHEMA blue; GRANT CREATE ON SCHEMA public TO blue",  # green sees that table, but prefers its own schema
    ],
    ids=["own schemas", "repeatable read", "public schema"],
)
def test_roles_that_start_together_create_one_table(admin, url_of, setup):
    def waiting():
        return admin.execute("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted").fetchone()[0]

    admin.execute(setup)
    admin.execute("SELECT pg_advisory_lock(hashtext('wal_objects'))")  # so that both have missed the table
    with ThreadPoolExecutor(2) as pool:
        started = []
        for role in ROLES:
            started.append(pool.submit(append, url_of(role), b"first"))
            wait_until(lambda: waiting() == len(started))
        admin.execute("SELECT pg_advisory_unlock_all()")
        assert started[0].result(HANG) == [b"first"]
        assert isinstance(started[1].exception(HANG), wal.StoreRefusedError)
    assert len(schemas(admin)) == 1


def test_a_temporary_table_does_not_count(admin, postgres):
    admin.execute("CREATE TEMPORARY TABLE wal_objects ()")
    with closing(wal.stores.PostgresStore(direct_url(postgres, "blue"), "orders")) as store:
        assert append(store, b"first") == [b"first"]


def check_refused(url, target, advice):
    for call in wal.exists, wal.open, lambda url: wal.open(url, "r").last_index:
        with pytest.raises(wal.StoreRefusedError, match=advice):
            call(url)
    assert run("restore", url, target, "--if-replica-exists")[0] == Exit.SYSTEM


@pytest.mark.parametrize("path", ["", "blue", "Blue,public", "public,%22blue%22"])
def test_a_table_that_the_role_cannot_find_is_not_taken_for_no_log(admin, postgres, tmp_path, path):
    append(f"{direct_url(postgres, 'blue')}&log=orders", b"blue")
    url = f"{direct_url(postgres, 'green')}&log=orders{path and f'&options=-csearch_path%3D{path}'}"
    check_refused(url, tmp_path / "log", r"in blue\.wal_objects, which role green does not see.*grant it access")


@pytest.mark.parametrize("path", ["$user,public", "%22$user%22,public"])
def test_a_table_in_the_own_schema_without_usage_is_not_taken_for_no_log(admin, postgres, tmp_path, path):
    url = f"{direct_url(postgres, 'blue')}&log=orders&options=-csearch_path%3D{path}"
    append(url, b"blue")
    admin.execute("REVOKE USAGE ON SCHEMA blue FROM blue")
    check_refused(url, tmp_path / "log", r"in blue\.wal_objects, which role blue does not see")


@pytest.mark.parametrize("has_policy", [False, True])
def test_a_role_that_sees_the_table_needs_no_catalog(admin, url_of, has_policy):
    append(url := url_of("blue"), b"first")
    if has_policy:
        admin.execute("ALTER TABLE blue.wal_objects ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
        admin.execute("CREATE POLICY own ON blue.wal_objects USING (starts_with(series, 'orders'))")
    for number, catalogs in enumerate(["pg_settings, pg_class, pg_namespace", "pg_policy"]):
        admin.execute(f"REVOKE SELECT ON {catalogs} FROM PUBLIC")
        assert not wal.exists(f"{url}{number}")
        assert append(f"{url}{number}", b"new") == [b"new"]
        with wal.consumer(url, f"reader{number}") as consumer:
            assert consumer.poll() == [(1, b"first")]


def test_a_table_that_the_role_cannot_read_is_not_taken_for_no_log(admin, url_of, tmp_path):
    admin.execute("DROP SCHEMA blue, green; GRANT CREATE ON SCHEMA public TO blue")
    append(url_of("blue"), b"blue")
    check_refused(url_of("green"), tmp_path / "log", "permission denied for table wal_objects")
    admin.execute("GRANT ALL ON wal_objects TO green; ALTER TABLE wal_objects ENABLE ROW LEVEL SECURITY")
    admin.execute("CREATE POLICY others ON wal_objects TO blue USING (true)")
    check_refused(url_of("green"), tmp_path / "log", "row security hides.*Give the role a policy")
    admin.execute("CREATE POLICY own ON wal_objects FOR SELECT TO green USING (starts_with(series, 'orders/'))")
    assert wal.exists(url_of("green")) and not wal.exists(f"{url_of('green')}2")


def test_a_name_that_the_encoding_lacks_is_refused(postgres):
    with psycopg.connect(postgres.url, autocommit=True) as server:
        server.execute("CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0")
    url = f"{postgres.url.rpartition('/')[0]}/latin?log="
    assert append(f"{url}büro", b"first") == [b"first"]
    for call in wal.open, wal.exists:
        with pytest.raises(wal.StoreRefusedError, match=r"cannot represent '€'.*another name"):
            call(f"{url}5€")
