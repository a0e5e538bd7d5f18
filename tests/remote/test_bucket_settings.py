"""Settings of a bucket are obeyed, or refused with their cause. All clients have dummy credentials."""

import json
import os
import ssl
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import trustme

import wal
from support.commands import run
from support.servers import free_ports
from wal._cli.exits import Exit
from wal.stores import ObjectStore

obstore = pytest.importorskip("obstore")

PREFIXES = {"s3": "AWS", "gs": "GOOGLE", "az": "AZURE"}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.asked.append(self.path)
        status, body = self.server.answer(self.command, self.path)
        self.send_response(status)
        self.send_header("Content-Length", len(body))
        self.send_header("ETag", '"1"')
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_GET

    def log_message(self, *_):
        pass


@pytest.fixture
def serve():
    """``serve()`` starts a server that has no objects, until its ``answer`` is replaced."""

    def start(context=None):
        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        if context:
            server.socket = context.wrap_socket(server.socket, server_side=True)
        server.url = f"{'https' if context else 'http'}://127.0.0.1:{server.server_port}"
        server.asked, server.answer = [], lambda *_: (404, b"")
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        stack.callback(server.shutdown)
        return server

    with ExitStack() as stack:
        yield start


@pytest.fixture(autouse=True)
def bucket(serve, monkeypatch):
    """The server that all providers point at."""
    for name in [*os.environ]:
        if name.startswith(("AWS_", "GOOGLE_", "AZURE_", "SERVICE_ACCOUNT")) or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    server, account = serve(), dict.fromkeys(["client_email", "private_key", "private_key_id"], "dummy")
    settings = {
        "AWS_ENDPOINT_URL": server.url,
        "AWS_ACCESS_KEY_ID": "dummy",
        "AWS_SECRET_ACCESS_KEY": "dummy",
        "GOOGLE_SERVICE_ACCOUNT_KEY": json.dumps(account | {"gcs_base_url": server.url, "disable_oauth": True}),
        "AZURE_STORAGE_ENDPOINT": server.url,
        "AZURE_STORAGE_ACCOUNT_NAME": "dummy",
        "AZURE_STORAGE_ACCOUNT_KEY": "ZHVtbXk=",
    }
    for name, value in settings.items():
        monkeypatch.setenv(name, value)
    return server


def series(scheme="s3", **options):
    return ObjectStore(f"{scheme}://bucket/orders", **options).series("log")


def error(code):
    return f"<Error><Code>{code}</Code><Message>Why</Message></Error>".encode()


@pytest.mark.one_quick_case
@pytest.mark.parametrize("scheme", PREFIXES)
def test_the_proxy_of_the_provider_is_used_unless_it_is_excluded_or_overridden(bucket, serve, monkeypatch, scheme):
    def asked(**options):
        assert series(scheme, **options).read(1) is None
        (server,) = [server for server in (bucket, proxy, other) if server.asked]
        server.asked.clear()
        return server

    proxy, other = serve(), serve()
    for prefix in PREFIXES.values():
        monkeypatch.setenv(f"{prefix}_PROXY_URL", "" if prefix == PREFIXES[scheme] else other.url)
    assert asked() is bucket
    monkeypatch.setenv(f"{PREFIXES[scheme]}_PROXY_URL", f"{proxy.url}\n")
    assert asked() is asked(client_options={"timeout": "5s"}) is proxy
    assert asked(client_options={"proxy_url": other.url}) is asked(client_options={"PROXY_URL": other.url}) is other
    monkeypatch.setenv(f"{PREFIXES[scheme]}_PROXY_EXCLUDES", "localhost,127.0.0.1")
    assert asked() is bucket


def test_the_certificate_of_the_proxy_is_trusted(serve, monkeypatch):
    context, authority = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), trustme.CA()
    authority.issue_cert("127.0.0.1").configure_cert(context)
    monkeypatch.setenv("AWS_PROXY_URL", (proxy := serve(context)).url)
    with pytest.raises(wal.StoreRefusedError, match="InvalidCertificate"):
        series().read(1)
    monkeypatch.setenv("AWS_PROXY_CA_CERTIFICATE", authority.cert_pem.bytes().decode())
    assert series().read(1) is None and proxy.asked


@pytest.mark.parametrize(("typo", "raised"), [("", wal.StoreUnavailableError), ("x", wal.StoreRefusedError)])
def test_a_stale_or_mistyped_proxy_is_named_without_its_password(monkeypatch, typo, raised):
    monkeypatch.setenv("AWS_PROXY_URL", f"http://ann:secret@127.0.0.1:{free_ports(1)[0]}{typo}")
    with pytest.raises(raised, match="with AWS_PROXY_URL") as caught:
        series().read(1)
    assert "secret" not in str(caught.value)


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("name", "mistype"),
    [
        ("AWS_ENDPOINT_URL", lambda url: url.removeprefix("http://")),
        ("AWS_ENDPOINT_URL", lambda url: f"{url} "),
        ("AWS_ACCESS_KEY_ID", lambda key: f"{key}\n"),
    ],
)
def test_a_setting_that_makes_obstore_panic_is_a_refusal(bucket, monkeypatch, name, mistype):
    monkeypatch.setenv(name, mistype(os.environ[name]))
    stored = series()
    for request in lambda: stored.create(1, b""), lambda: stored.delete([1]), lambda: wal.exists("s3://bucket/orders"):
        with pytest.raises(wal.StoreRefusedError, match=r"must start with https://.*newline"):
            request()
    with pytest.raises(wal.StoreRefusedError, match=r"must start with https://.*newline"):
        wal.open("s3://bucket/orders")
    assert not bucket.asked


def test_another_panic_leaves_the_outcome_of_a_write_unknown(monkeypatch):
    def panic(*_, **__):
        raise type("PanicException", (BaseException,), {})("out of bounds")

    monkeypatch.setattr(obstore, "put", panic)
    with pytest.raises(wal.StoreUnavailableError, match="out of bounds"):
        series().create(1, b"")


def test_retry_config_is_refused():
    with pytest.raises(ValueError, match=r"remove retry_config.*timeout_s"):
        series(retry_config={"max_retries": 3})
    assert series(retry_config=None, client_options=None).read(1) is None


def test_disabled_conditional_writes_refuse_only_writing(monkeypatch):
    in_options = series(conditional_put="disabled")
    monkeypatch.setenv("AWS_CONDITIONAL_PUT", "disabled")
    for stored in in_options, series():
        assert stored.read(1) is None
        with pytest.raises(wal.StoreRefusedError, match="Unset AWS_CONDITIONAL_PUT, or remove conditional_put"):
            stored.create(1, b"")


def test_a_list_of_buckets_does_not_pass_for_an_empty_bucket(bucket, monkeypatch, tmp_path):
    buckets = b"<ListAllMyBucketsResult><Buckets/></ListAllMyBucketsResult>"
    bucket.answer = lambda _, path: (200, buckets) if path.startswith("/?") else (404, error("NoSuchBucket"))
    monkeypatch.setenv("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true")
    for call in wal.exists, wal.open, lambda url: wal.consumer(url, "early", missing_ok=True):
        with pytest.raises(wal.StoreRefusedError, match=r"not reached.*AWS_VIRTUAL_HOSTED_STYLE_REQUEST"):
            call("s3://bucket/orders")
    assert run("restore", "s3://bucket/orders", tmp_path / "log", "--if-replica-exists")[0] == Exit.SYSTEM


def test_a_missing_bucket_has_no_log_but_refuses_a_restore(bucket, tmp_path):
    bucket.answer = lambda *_: (404, error("NoSuchBucket"))
    assert not wal.exists("s3://bucket/orders")
    assert run("restore", "s3://bucket/orders", tmp_path / "log", "--if-replica-exists")[0] == Exit.SYSTEM


def test_azures_status_412_without_a_blob_is_a_refusal_only_if_it_recurs(bucket):
    """A trim may delete the object between the write and the read that follows it."""
    statuses = [412, 200] * 2  # for the end of the series, and for the object
    bucket.answer = lambda method, _: (statuses.pop(0), b"") if method == "PUT" else (404, b"")
    assert series("az").create(1, b"")
    bucket.answer = lambda method, _: (412, error("SomePolicy")) if method == "PUT" else (404, b"")
    with pytest.raises(wal.StoreRefusedError, match="SomePolicy"):
        series("az").create(1, b"")
