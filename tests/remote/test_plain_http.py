"""Each provider's variable can forbid an ``http://`` endpoint. All clients here have dummy credentials."""

import json
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

import wal
from support.commands import run
from support.tasks import run as run_in_loop
from wal._cli.exits import Exit
from wal.stores import ObjectStore

pytest.importorskip("obstore")

VARIABLES = {
    "s3": "AWS_ALLOW_HTTP",
    "s3a": "AWS_ALLOW_HTTP",
    "gs": "GOOGLE_ALLOW_HTTP",
    "az": "AZURE_ALLOW_HTTP",
    "azure": "AZURE_ALLOW_HTTP",
}


@pytest.fixture(autouse=True)
def _no_settings_of_the_host(monkeypatch):
    for name in [name for name in os.environ if name.startswith(("AWS_", "GOOGLE_", "AZURE_", "SERVICE_ACCOUNT"))]:
        monkeypatch.delenv(name)


@pytest.fixture
def requests(monkeypatch):
    """Points all providers at a server that has no objects, and returns the paths that it is asked for."""
    requests = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            requests.append(self.path)
            self.send_error(404)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        endpoint = f"http://127.0.0.1:{server.server_port}"
        account = dict.fromkeys(["client_email", "private_key", "private_key_id"], "dummy")
        settings = {
            "AWS_ENDPOINT_URL": endpoint,
            "AWS_ACCESS_KEY_ID": "dummy",
            "AWS_SECRET_ACCESS_KEY": "dummy",
            "GOOGLE_SERVICE_ACCOUNT_KEY": json.dumps(account | {"gcs_base_url": endpoint, "disable_oauth": True}),
            "AZURE_STORAGE_ENDPOINT": endpoint,
            "AZURE_STORAGE_ACCOUNT_NAME": "dummy",
            "AZURE_STORAGE_ACCOUNT_KEY": "ZHVtbXk=",
        }
        for name, value in settings.items():
            monkeypatch.setenv(name, value)
        yield requests
        server.shutdown()


def read(scheme, **options):
    return ObjectStore(f"{scheme}://bucket/orders", **options).series("log").read(1)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("scheme", VARIABLES)
@pytest.mark.parametrize("value", ["false", "False", "0"])
def test_the_variable_forbids_http_unless_the_program_allows_it(requests, monkeypatch, scheme, value):
    monkeypatch.setenv(VARIABLES[scheme], value)
    with pytest.raises(wal.StoreRefusedError, match="forbids this http:// endpoint"):
        read(scheme)
    assert requests == []
    assert read(scheme, client_options={"allow_http": True}) is None and requests


@pytest.mark.parametrize("scheme", ["s3", "gs", "az"])
def test_http_is_allowed_unless_this_provider_or_the_program_forbids_it(requests, monkeypatch, scheme):
    for other in {*VARIABLES.values()} - {VARIABLES[scheme]}:
        monkeypatch.setenv(other, "false")
    assert read(scheme) is None
    for value in "", "true":
        monkeypatch.setenv(VARIABLES[scheme], value)
        assert read(scheme) is None
    with pytest.raises(wal.StoreRefusedError, match="forbids"):
        read(scheme, client_options={"allow_http": False})
    assert len(requests) == 3


@pytest.mark.parametrize("scheme", ["s3", "gs", "az"])
def test_opening_a_url_sends_nothing_in_the_clear(requests, monkeypatch, scheme):
    async def main():
        with pytest.raises(wal.StoreRefusedError, match="forbids"):
            await wal.aio.open(url)

    monkeypatch.setenv(VARIABLES[scheme], "false")
    with pytest.raises(wal.StoreRefusedError, match="forbids"):
        wal.open(url := f"{scheme}://bucket/orders")
    run_in_loop(main)
    code, output = run("ls", url)
    assert (code, "forbids" in output, requests) == (Exit.SYSTEM, True, [])


@pytest.mark.parametrize(("server", "variable"), [("s3", "AWS_ALLOW_HTTP"), ("azure", "AZURE_ALLOW_HTTP")])
def test_a_real_server_gets_no_log_while_http_is_forbidden(request, monkeypatch, server, variable):
    server = request.getfixturevalue(server)
    monkeypatch.setenv(variable, "false")
    with pytest.raises(wal.StoreRefusedError, match="forbids"):
        wal.open(server.store("plain-http"))
    monkeypatch.delenv(variable)
    assert not wal.exists(server.store("plain-http"))
    with wal.open(server.store("plain-http")) as log:
        assert log.append(b"value") == 1
