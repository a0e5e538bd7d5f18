"""No error shows a part of a password, whatever characters it has. No test here sends a request."""

import pytest

import wal
from support.commands import run
from wal.stores import PostgresStore

psycopg = pytest.importorskip("psycopg")

PARTS = "Zm9v", "cXV4", "4711"
UNESCAPED = [
    "Zm9v/cXV4",
    "Zm9v@cXV4",
    "Zm9v@@cXV4",
    "Zm9v@cXV4:4711",
    "Zm9v@cXV4/4711",
    "Zm9v@cXV4,4711",
    "Zm9v@cXV4?4711",
    "Zm9v/cXV4?4711",
    "Zm9v/cXV4#4711",
    "Zm9v:cXV4/4711",
    "Zm9v%cXV4\n",
    "Zm9v%ffcXV4",
    "/Zm9vcXV4",
    "4711/Zm9v",
    "4711/Zm9v?cXV4",
    "4711/?Zm9v=cXV4",
]
UNDERSTOOD = ["Zm9v?cXV4", "4711?Zm9v", "Zm9v#cXV4", "Zm9v:cXV4", "Zm9v%2F%40cXV4"]


def shows_password(text):
    return any(part in text for part in PARTS)


def with_causes(error):
    return f"{error!r} {with_causes(error.__cause__ or error.__context__)}" if error else ""


@pytest.mark.parametrize("address", ["127.0.0.1:1/shop", "127.0.0.1/shop", "127.0.0.1:1", "/shop"])
def test_a_store_refuses_a_password_that_libpq_would_split(address):
    for password in UNESCAPED:
        with pytest.raises(ValueError, match="not a valid PostgreSQL") as caught:
            PostgresStore(f"postgresql://app:{password}@{address}", "orders")
        assert not shows_password(with_causes(caught.value)), password


@pytest.mark.parametrize(
    "url",
    [
        "postgres://app:Zm9v/cXV4@127.0.0.1",
        "postgresql://ann@corp:Zm9v@127.0.0.1:1/shop",
        "postgresql://127.0.0.1?password=Zm9v@cXV4",
    ],
)
def test_a_store_refuses_other_urls_that_would_show_a_password(url):
    with pytest.raises(ValueError, match="%40 for @") as caught:
        PostgresStore(url, "orders")
    assert not shows_password(with_causes(caught.value))


@pytest.mark.parametrize("password", UNDERSTOOD)
def test_a_store_takes_a_password_that_libpq_understands(password):
    store = PostgresStore(f"postgresql://app:{password}@127.0.0.1:1/shop", "orders")
    assert store.name == "postgresql://127.0.0.1:1/shop?log=orders" and not shows_password(store.place)


@pytest.mark.parametrize(
    "conninfo",
    [
        "postgresql://app%40corp:p%2Fw%40d@127.0.0.1:1/ann%40corp%2Fstaging",
        "postgresql://app:pw@127.0.0.1:1/ann@corp",
        "postgresql://127.0.0.1/ann@corp/staging",
        "postgresql://app:pw@%2Fopt%2Fpostgresql%4016/shop",
        "postgresql://app:pw@%40abstract/shop",
        "postgresql://app:pw@/shop?host=/opt/postgresql@16/run&user=ann@corp",
        "postgresql://127.0.0.1:1,[::1]:2,127.0.0.1/shop?sslrootcert=/etc/a@b/ca.pem",
        "postgresql://127.0.0.1:1/shop?password=a@b/c",
        "host=127.0.0.1 port=1 dbname=ann@corp/staging password=a:b@c/d",
    ],
)
def test_a_store_takes_an_at_sign_that_is_not_from_a_split_password(conninfo):
    assert PostgresStore(conninfo, "orders").name.endswith("?log=orders")


@pytest.mark.parametrize("query", ["log=orders", "sslmode=disable&log=orders"])
def test_the_url_of_a_log_is_refused_without_its_password(query):
    for password in UNESCAPED + UNDERSTOOD:
        url = f"postgresql://app:{password}@127.0.0.1:1/shop?{query}"
        with pytest.raises(ValueError, match=r"invalid URL|not a valid PostgreSQL") as caught:
            wal.open(url)
        assert not shows_password(with_causes(caught.value)), password


@pytest.mark.slow
def test_no_command_shows_a_password(path):
    for password in UNESCAPED + UNDERSTOOD:
        url = f"postgresql://app:{password}@127.0.0.1:1/shop?sslmode=disable&log=orders"
        commands = [(name, url) for name in ("ls", "dump", "follow", "jobs", "verify", "repair", "top")]
        for arguments in *commands, ("copy", url, path), ("replicate", path, url), ("restore", url, path):
            code, output = run(*arguments)
            assert code == 2 and not shows_password(output), output


@pytest.mark.parametrize(
    "conninfo",
    [
        *(f"{key}= password=Zm9v" for key in ("host", "hostaddr", "port", "dbname", "user", "service")),
        *(f"{key}= password=Zm9v" for key in ("sslmode", "connect_timeout", "target_session_attrs")),
        "host=127.0.0.1;Password=Zm9v",
        "host=127.0.0.1 Password:Zm9v",
        "host=127.0.0.1 user=app,password=Zm9v",
        "postgresql://127.0.0.1/shop&password=Zm9v",
        "postgresql:/app:Zm9v@127.0.0.1/shop",
        "app:Zm9v@127.0.0.1/shop",
        "postgresql://app:Zm9v127.0.0.1/shop",
        "postgresql://app:Zm9v127.0.0.1:1/shop",
        "postgresql:///app:Zm9v@127.0.0.1/shop",
        "host=127.0.0.1 port=Zm9v",
    ],
)
def test_a_mistyped_connection_string_is_refused_without_its_password(conninfo):
    with pytest.raises(ValueError, match="not a valid PostgreSQL") as caught:
        PostgresStore(conninfo, "orders")
    assert not shows_password(with_causes(caught.value))


@pytest.mark.parametrize("key", ["host", "dbname", "user"])
def test_a_url_with_a_password_is_refused_as_a_parameter(key):
    url = "postgresql://app:Zm9v@127.0.0.1:1/shop"
    with pytest.raises(ValueError, match=f"{key} holds a URL.*as the whole connection string") as caught:
        PostgresStore(f"{key}={url}", "orders")
    assert not shows_password(with_causes(caught.value))
    assert not shows_password(PostgresStore(url, "orders").name)


def test_a_translated_error_of_libpq_shows_no_password(monkeypatch):
    def refuse(conninfo):
        raise psycopg.ProgrammingError("fehlendes Zeichen nach »password:Zm9v«")

    monkeypatch.setattr(psycopg.conninfo, "conninfo_to_dict", refuse)
    with pytest.raises(ValueError, match=r"not a valid PostgreSQL.*fehlendes Zeichen") as caught:
        PostgresStore("host=127.0.0.1 password:Zm9v", "orders")
    assert not shows_password(with_causes(caught.value))


@pytest.mark.parametrize("address", ["app:pw@127.0.0.1:1", "app:pw@127.0.0.1", "127.0.0.1:1"])
def test_a_url_without_a_path_can_name_a_file_with_an_at_sign(address):
    store = PostgresStore(f"postgresql://{address}?sslrootcert=/etc/openssl@3/cert.pem", "orders")
    assert store.name.startswith("postgresql://127.0.0.1")
