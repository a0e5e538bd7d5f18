"""Put a log back as it was, behind the backs of its readers."""

import shutil

SERIES = "log", "claims", "floor", "trimmed", "snapshots", "registry"


def back_up(backend, tmp_path):
    """Return a function that puts the log back as it is now. A log that does not exist yet is then deleted."""
    if backend.is_local:
        path, backup = backend(), tmp_path / "backup"
        if path.exists():
            shutil.copytree(path, backup)

        def restore():
            shutil.rmtree(path)
            if backup.exists():
                shutil.copytree(backup, path)

        return restore

    store = backend()
    kept = {series: {n: series.read(n) for n in series.numbers()} for series in map(store.series, SERIES)}

    def restore():
        for series, objects in kept.items():
            series.delete(list(series.numbers()))
            for number, data in objects.items():
                series.create(number, data)

    return restore
