"""Paths and URLs as users type them."""

import asyncio
import os
import re
import shutil
from pathlib import Path
from urllib.parse import unquote

import pytest

import wal
from support.commands import run
from wal._arguments.locations import local_path, parse_url

OPENERS = {
    "log": wal.open,
    "queue": wal.Queue,
    "storage": lambda location: wal.open_storage(location)[0],
}
LOCAL_OPENERS = {**OPENERS, "wal": wal.WAL.create}


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for variable in "HOME", "USERPROFILE":
        monkeypatch.setenv(variable, str(tmp_path / "home"))
    return tmp_path / "home"


@pytest.mark.parametrize("kind", LOCAL_OPENERS)
def test_a_tilde_is_expanded(home, kind):
    LOCAL_OPENERS[kind]("~/events").close()
    assert os.listdir() == ["home"]
    assert wal.exists(home / "events")
    assert wal.exists(Path("~/events"))


def test_a_log_in_a_directory_named_tilde_still_opens(home):
    with wal.open("./~/events") as log:
        log.append(b"kept")
    with wal.open("~/events") as log:
        assert list(log) == [(1, b"kept")]
    assert local_path("~/other") == home / "other"


@pytest.mark.parametrize("kind", OPENERS)
def test_the_path_of_a_store_is_refused(path, kind):
    OPENERS[kind](path.as_uri()).close()
    before = sorted(path.rglob("*"))
    for opener in *LOCAL_OPENERS.values(), lambda location: wal.consumer(location, "shipper"):
        with pytest.raises(wal.WALExistsError, match=re.escape(path.as_uri())):
            opener(path)
    assert sorted(path.rglob("*")) == before


@pytest.mark.parametrize("kind", LOCAL_OPENERS)
def test_the_url_of_a_local_log_is_refused(path, kind):
    LOCAL_OPENERS[kind](path).close()
    before = sorted(path.rglob("*"))
    for opener in *OPENERS.values(), lambda location: wal.consumer(location, "shipper"):
        with pytest.raises(wal.WALExistsError, match="by its path"):
            opener(path.as_uri())
    assert sorted(path.rglob("*")) == before


def test_both_logs_open_in_a_directory_that_has_both(path, home):
    for location, value in (path, b"local"), (home.as_uri(), b"stored"):
        with wal.open(location) as log:
            log.append(value)
    shutil.copytree(home, path, dirs_exist_ok=True)
    for location, value in (path, b"local"), (path.as_uri(), b"stored"):
        with wal.open(location) as log:
            log.append(b"more")
            assert list(log) == [(1, value), (2, b"more")]


@pytest.mark.parametrize(
    ("text", "canonical"),
    [
        ("FILE://localhost/data/x", "file:///data/x"),
        (" S3://bucket/x\n", "s3://bucket/x"),
        ("gcs://bucket/x", "gs://bucket/x"),
        ("postgres://db/app?log=x", "postgresql://db/app?log=x"),
        ("postgresql+psycopg://db/app?log=x", "postgresql://db/app?log=x"),
    ],
)
def test_spellings_of_a_url_are_equivalent(text, canonical):
    assert parse_url(text) == parse_url(canonical)


ANY_BYTES = pytest.mark.linux("has file names that are not UTF-8")


@ANY_BYTES
@pytest.mark.parametrize("prefix", ["file://", "FILE://localhost"])
def test_urls_that_differ_in_a_byte_name_different_logs(tmp_path, prefix):
    names = {"caf%E9": b"caf\xe9", "caf%e8": b"caf\xe8", "caf%C3%A9": b"caf\xc3\xa9", "caf%25E9": b"caf%E9"}
    for escaped, name in names.items():
        with wal.open(f"{prefix}{tmp_path}/{escaped}/log") as log:
            log.append(name)
    assert {*os.listdir(b".")} == {*names.values()}
    for name in names.values():
        with wal.open((tmp_path / os.fsdecode(name) / "log").as_uri()) as log:
            assert list(log) == [(1, name)]


@ANY_BYTES
@pytest.mark.slow
@pytest.mark.parametrize("kind", OPENERS)
def test_a_url_that_is_not_utf8_can_be_verified_and_hold_a_replica(tmp_path, kind):
    directory = tmp_path / os.fsdecode(b"caf\xe9")
    OPENERS[kind](url := (directory / "log").as_uri()).close()
    assert run("verify", url)[0] == 0
    OPENERS[kind]("local").close()
    for _ in range(2):
        wal.Replicator("local", replica := (directory / "replica").as_uri()).close()
    assert len(list(Path("local").glob("copied-*"))) == 1
    assert run("ls", "local")[0] == 0
    wal.restore(replica, "restored")
    assert wal.exists("restored")
    with pytest.raises(ValueError, match=re.escape(url) + "$"):
        parse_url("file://./caf%E9/log")


def test_a_log_under_the_name_with_a_replacement_character_is_not_hidden(tmp_path):
    former, url = (tmp_path / "caf\ufffd" / "log").as_uri(), f"{tmp_path.as_uri()}/caf%E9/log"
    with wal.open(former) as log:
        log.append(b"kept")
    with pytest.raises(ValueError, match=f"open it as {re.escape(former)}$"):
        wal.open(url)
    assert os.listdir() == ["caf\ufffd"]
    with wal.open(former) as log:
        assert list(log) == [(1, b"kept")]


@ANY_BYTES
def test_a_log_that_is_moved_to_the_exact_name_opens_at_its_url(tmp_path):
    with wal.open((tmp_path / "caf\ufffd").as_uri()) as log:
        log.append(b"kept")
    with pytest.raises(ValueError, match="move it to the first directory"):
        wal.open(url := f"{tmp_path.as_uri()}/caf%E9")
    os.rename("caf\ufffd", b"caf\xe9")
    with wal.open(url) as log:
        assert list(log) == [(1, b"kept")]


@ANY_BYTES
def test_the_exact_name_wins_if_both_directories_have_a_log(tmp_path):
    exact, former = tmp_path / os.fsdecode(b"caf\xe9"), tmp_path / "caf\ufffd"
    for directory in exact, former:
        with wal.open(directory.as_uri()) as log:
            log.append(os.fsencode(directory))
    with wal.open(exact.as_uri()) as log:
        assert list(log) == [(1, os.fsencode(exact))]


@pytest.mark.parametrize("start", ["etcd://127.0.0.1:1/", "postgresql://127.0.0.1:1/app?log="])
@pytest.mark.parametrize("escapes", ["%E9", "%E2%82", "%FF%FE"])
def test_a_name_on_a_server_must_be_utf8_and_the_error_gives_its_former_name(start, escapes):
    with pytest.raises(ValueError, match="not UTF-8") as caught:
        wal.open(f"{start}caf{escapes}")
    assert parse_url(start + str(caught.value).split()[-1]).name == unquote(f"caf{escapes}")
    assert parse_url(f"{start}caf%C3%A9").name == "caf\xe9"


def test_an_option_of_postgres_must_be_utf8():
    with pytest.raises(ValueError, match="not UTF-8"):
        parse_url("postgresql://127.0.0.1:1/app?log=orders&user=caf%E9")


async def open_in_asyncio(open, path):
    async with open(path):
        pass


EVERY_OPENER = {
    **LOCAL_OPENERS,
    "machine": lambda path: wal.StateMachine(path, lambda count, _: count + 1, 0),
    "consumer": lambda path: wal.consumer(path, "shipper", missing_ok=True),
    "restore": lambda path: wal.restore(wal.stores.MemoryStore(), path),
    "asyncio log": lambda path: asyncio.run(open_in_asyncio(wal.aio.open, path)),
    "asyncio queue": lambda path: asyncio.run(open_in_asyncio(wal.aio.Queue, path)),
    "asyncio storage": lambda path: asyncio.run(wal.aio.open_storage(path)),
}
COLONS = pytest.mark.posix("a colon in a file name")


@pytest.mark.parametrize("kind", EVERY_OPENER)
def test_an_empty_path_or_a_mangled_url_is_refused(tmp_path, kind):
    with pytest.raises(ValueError, match="is empty"):
        EVERY_OPENER[kind]("")
    for url in "s3://bucket/orders", "FILE:///data/orders", "postgresql+psycopg://db/app?log=orders":
        for mangled in tmp_path / url, Path("~/logs") / url, os.path.normpath(f"{tmp_path}/{url}"):
            with pytest.raises(ValueError, match="Pass the URL unchanged"):
                EVERY_OPENER[kind](mangled)
    assert os.listdir() == []


def test_a_command_refuses_an_empty_path_or_a_mangled_url(tmp_path):
    wal.open("log").close()
    for target, cause in ("", "is empty"), (tmp_path / "s3://bucket/orders", "s3: inside"):
        code, output = run("copy", "log", target)
        assert code == 2 and cause in " ".join(output.split())
    assert os.listdir() == ["log"]


@pytest.mark.parametrize("path", ["", pytest.param("logs/s3:/bucket/orders", marks=COLONS)])
@pytest.mark.parametrize("kind", OPENERS)
def test_a_log_under_an_empty_path_or_a_mangled_url_still_opens(kind, path):
    OPENERS[kind]("new").close()
    for name in os.listdir("new"):
        os.renames(Path("new", name), Path(path, name))
    OPENERS[kind](path).close()
    assert run("verify", path)[0] == run("verify", os.path.dirname(path))[0] == 0


@COLONS
def test_a_log_under_a_mangled_url_does_not_excuse_another():
    wal.open("new").close()
    os.renames("new", "logs/s3:/bucket/orders")
    with pytest.raises(ValueError, match="s3: inside"):
        wal.open("logs/s3:/bucket/invoices")
    assert os.listdir("logs/s3:/bucket") == ["orders"]


@pytest.mark.parametrize("path", [".", pytest.param("logs/tenant:/etcd:2379/orders", marks=COLONS)])
def test_a_dot_or_another_colon_is_no_mistake(path):
    wal.open(path).close()
    assert wal.exists(path)


@pytest.mark.parametrize("hosts", ["127.0.0.1:1,[::1]:2", "[::1]:1,localhost:2,[::1]:3"])
def test_a_host_list_may_mix_ipv4_and_ipv6(hosts):
    assert parse_url(f"etcd://{hosts}/x").authority == hosts
    assert parse_url(f"postgresql://me@{hosts}/app?log=x").authority == f"me@{hosts}"


def test_the_advice_for_a_relative_url_names_the_same_directory(tmp_path, home):
    for text, meant in ("file://./a%20b", tmp_path / "a b"), ("file://~/x", home / "x"):
        with pytest.raises(ValueError, match=re.escape(meant.as_uri()) + "$"):
            parse_url(text)


@pytest.mark.parametrize(
    ("parse", "text", "cause"),
    [
        (parse_url, "file://", "directory"),
        (parse_url, "://x", "scheme"),
        (parse_url, "etcd://localhost:99999/x", "port"),
        (parse_url, "etcd://::1/x", "IPV6"),
        (parse_url, "postgresql://me:secret/x@db/app?log=x", "port"),
        (local_path, "POSTGRES://me:secret@db/app", "URL"),
        (local_path, "a\0", "null"),
        (local_path, b"data", "bytes"),
        (local_path, None, "NoneType"),
    ],
)
def test_an_error_names_the_argument_and_the_cause(parse, text, cause):
    with pytest.raises((TypeError, ValueError), match=f"target.*{cause}") as caught:
        parse(text, "target")
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize("create", [wal.open, wal.Queue, wal.WAL.create, lambda path: wal.read_wal(path, create=True)])
def test_a_new_log_does_not_hide_a_split_storage(path, create):
    with wal.WAL.create(path / "wal") as log:
        log.save_entry([wal.Entry(1)])
    (path / "snap").mkdir()
    with pytest.raises(wal.WALExistsError, match="open_storage"):
        create(path)
    assert {*os.listdir(path)} - {".lock"} == {"snap", "wal"}  # Windows locks a directory through a file
    storage, recovered = wal.open_storage(path)
    storage.close()
    assert recovered.entries == [wal.Entry(1)]
