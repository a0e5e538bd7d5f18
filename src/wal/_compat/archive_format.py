# SPDX-License-Identifier: Apache-2.0
"""
Reading an archive of early 0.1::

    segments/NAME            a sealed segment
    snapshots/NAME           a snapshot file, or its database
    manifest/NUMBER.json     every object with its SHA-256; the highest number is current
"""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Any

import wal
from wal.stores import DirectoryStore

from .._core.engine.directory import SegmentName
from .._disk.files import OPERATING_SYSTEM, READ, File, list_if_present
from .._inspection.progress import ByteProgress, Progress
from .._remote.requests import RepeatedRequests
from .._remote.stores.bucket import bucket_request

_FILE_NAME = re.compile(r"[0-9a-f]{16}(-[0-9a-f]{16}\.wal|\.snap|\.snap\.db)")


class Archive:
    """``manifest`` is empty if the store holds no archive in this format."""

    def __init__(self, store: Any) -> None:
        self._store = store
        names = [name for name in self._list("manifest") if re.fullmatch(r"manifest/\d{20}\.json", name)]
        self.manifest: dict[str, Any] = self._read_manifest(max(names)) if names else {}
        if not names and self._list("segments"):
            raise self._damage("manifest", "the archive has segments but no manifest")

    @property
    def objects(self) -> list[Any]:
        return [*self.manifest["segments"], *self.manifest["snapshots"]]

    def orphans(self) -> tuple[str, ...]:
        return tuple(sorted({*self._list("segments"), *self._list("snapshots")} - set(map(_key, self.objects))))

    def needed_for(self, index: int | None) -> list[Any]:
        """Return the newest usable snapshot up to ``index``, and the segments from there on."""
        segments, snapshots = self.manifest["segments"], self.manifest["snapshots"]
        if not segments:
            raise wal.WALNotFoundError(Path(self._store.name), "the archive has no segments yet")
        for snapshot in sorted(snapshots, key=lambda each: -each["index"]):
            covered = snapshot["index"]
            if snapshot["name"].endswith(".db") or (index is not None and covered > index):
                continue
            for position, segment in reversed(list(enumerate(segments))):
                name = SegmentName.parse(segment["name"])
                if name.sequence <= snapshot["segment"] and name.first_index <= covered:
                    return [*segments[position:], *(each for each in snapshots if each["index"] == covered)]
        if self.manifest["storage"] and SegmentName.parse(segments[0]["name"]).first_index:
            raise wal.CompactedError(index or 0, f"{self._store.name} has no snapshot to restore from")
        return list(segments)

    def fetch(self, objects: list[Any], progress: Progress | None) -> Iterator[tuple[str, bytes]]:
        """Yield the file name and verified content of each object."""
        meter = ByteProgress(progress, sum(each["bytes"] for each in objects))
        for each in objects:
            data = self._read(_key(each))
            if sha256(data).hexdigest() != each["sha256"]:
                raise self._damage(_key(each), "the object is missing or damaged")
            yield each["name"], data
            meter.add(len(data))

    def _read_manifest(self, key: str) -> Any:
        data = self._read(key)
        try:
            document = json.loads(data)
            manifest = document["manifest"]
            digest = sha256(json.dumps(manifest, sort_keys=True, separators=(",", ":")).encode()).hexdigest()
            names = [each["name"] for each in manifest["segments"] + manifest["snapshots"]]
            if digest == document["sha256"] and manifest["format"] == 1 and all(map(_FILE_NAME.fullmatch, names)):
                return manifest
        except (ValueError, KeyError, TypeError):
            pass
        raise self._damage(key, "the manifest is damaged")

    def _list(self, folder: str) -> list[str]:
        if isinstance(self._store, DirectoryStore):
            return [f"{folder}/{name}" for name in list_if_present(OPERATING_SYSTEM, Path(self._store.name, folder))]
        return list(self._call(lambda bucket: [each["path"] for page in bucket.list(folder) for each in page]))

    def _read(self, key: str) -> bytes:
        if isinstance(self._store, DirectoryStore):
            with suppress(FileNotFoundError), File(OPERATING_SYSTEM, Path(self._store.name, key), READ) as file:
                return file.read(0, file.size())
            return b""

        def get(bucket: Any) -> Any:
            try:
                return bucket.get(key).bytes()
            except FileNotFoundError:
                return b""

        return bytes(self._call(get))

    def _call(self, request: Any) -> Any:
        def attempt() -> Any:
            with bucket_request(self._store.name):
                return request(self._store._bucket)

        return RepeatedRequests(self._store.series("manifest"), self._store.timeout_s)._repeat(attempt)

    def _damage(self, key: str, reason: str) -> wal.CorruptionError:
        return wal.CorruptionError(Path(key), 0, f"{reason} in {self._store.name}")


def _key(described: Any) -> str:
    return f"{'segments' if described['name'].endswith('.wal') else 'snapshots'}/{described['name']}"
