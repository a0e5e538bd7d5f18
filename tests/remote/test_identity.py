"""A store's identity includes its host and account, and no secret. No test here sends a request."""

import pytest

from wal._remote.store import former_identity_of, identity_of
from wal.stores import ObjectStore, PostgresStore


def test_buckets_differ_by_account_and_endpoint(monkeypatch):
    pytest.importorskip("obstore")
    stores = []
    for port, account in (1, "east"), (1, "west"), (2, "west"):
        monkeypatch.setenv("AZURE_STORAGE_ENDPOINT", f"http://127.0.0.1:{port}")
        monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_NAME", account)
        stores.append(ObjectStore("az://logs/copy", sas_key="sig=secret"))
    for port in 1, 2:
        endpoint = f"http://me:secret@127.0.0.1:{port}"
        stores.append(ObjectStore("s3://logs/copy", endpoint=endpoint, access_key_id="a", secret_access_key="secret"))
    identities = set(map(identity_of, stores))
    assert len(identities) == 5
    assert "secret" not in str(identities)
    assert former_identity_of(stores[-1]) == f"s3://logs/copy {endpoint}"


def test_databases_differ_by_host_role_and_schema(monkeypatch):
    pytest.importorskip("psycopg")
    variants = ["", "host=a", "host=a port=1", "hostaddr=127.0.0.1", "user=b", "service=c", "options=-csearch_path=d"]
    identities = {identity_of(PostgresStore(variant, "copy")) for variant in variants}
    monkeypatch.setenv("PGHOST", "e")
    identities.add(identity_of(PostgresStore("", "copy")))
    assert len(identities) == len(variants) + 1


def test_secrets_and_tuning_are_not_part_of_the_identity_of_a_database():
    pytest.importorskip("psycopg")
    plain = PostgresStore("host=a", "copy")
    for more in "password=secret", "connect_timeout=9", "options=-capp.key=secret", "port=5432", "sslpassword=secret":
        store = PostgresStore(f"host=a {more}", "copy")
        assert identity_of(store) == identity_of(plain)
    assert former_identity_of(store) == "postgresql://a/?log=copy {'sslpassword': 'secret'}"
    with pytest.raises(ValueError, match="conninfo") as caught:
        PostgresStore("password=my secret", "copy")
    assert "secret" not in str(caught.value)
