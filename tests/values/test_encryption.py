"""The recipe for compression and encryption leaves no plaintext, not even in snapshots."""

import os
import zlib

import pytest

import wal

AESGCM = pytest.importorskip("cryptography.hazmat.primitives.ciphers.aead").AESGCM


class Sealed:
    """Compresses and encrypts the output of another codec."""

    def __init__(self, codec, key):
        self.codec, self.cipher = codec, AESGCM(key)

    def encode(self, value):
        nonce = os.urandom(12)
        return nonce + self.cipher.encrypt(nonce, zlib.compress(self.codec.encode(value)), None)

    def decode(self, data):
        return self.codec.decode(zlib.decompress(self.cipher.decrypt(data[:12], data[12:], None)))


def remember(notes, note):
    if not note:
        raise ValueError("empty")
    notes.append(note)


def open_notes(location, key):
    events, states = Sealed(wal.JSON(str), key), Sealed(wal.JSON(list), key)
    return wal.StateMachine(location, remember, [], codec=events, state_codec=states, snapshot_every=2)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("is_store", [False, True])
def test_events_and_snapshots_are_compressed_and_encrypted(memory, caplog, is_store):
    location, key, note = memory.as_uri() if is_store else memory, AESGCM.generate_key(256), "secret" * 100_000
    with open_notes(location, key) as notes:
        for _ in range(5):
            notes.update(note)
            with pytest.raises(ValueError, match="empty"):  # the next snapshot is rebuilt and compared
                notes.update("")
    assert not caplog.messages
    assert any("snap" in file.name for file in memory.iterdir())
    stored = b"".join(file.read_bytes() for file in memory.rglob("*") if file.is_file())
    assert b"secret" not in stored and len(stored) < len(note)
    with pytest.raises(wal.RecordTypeError, match="InvalidTag"):
        open_notes(location, bytes(32))
    with open_notes(location, key) as notes, wal.open(location, "r", codec=Sealed(wal.JSON(str), key)) as events:
        assert notes.state == events[:] == [note] * 5
