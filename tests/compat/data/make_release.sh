#!/usr/bin/env bash
# Write the samples of a release with that release's own code. README.md has the steps around this.
#   bash tests/compat/data/make_release.sh RELEASE COMMIT
set -euo pipefail
release=$1 commit=$2
data=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$data/../../.." && pwd)
python=$root/.venv/bin/python

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
git -C "$root" archive "$commit" src | tar -xC "$scratch"
export PYTHONPATH=$scratch/src
version=$("$python" -c 'import wal; print(wal.__version__)')
if [[ $version. != "$release".* ]]; then
    echo "$commit has the version $version, and not $release" >&2
    exit 1
fi

mkdir -p "$data/$release" "$scratch/samples"
cd "$scratch/samples"
"$python" "$data/0.1/make.py" logs
"$python" "$data/0.2/make.py" make format3
for minor in {3..12}; do
    "$python" "$data/0.$minor/make.py" "format$((minor + 1))"
done
"$python" "$data/2.0/make.py" format14
"$python" "$data/3.0/make.py" copies
"$python" "$data/4.0/make.py" release4
"$python" "$data/5.0/make.py" release5
tar --create --xz --sort=name --owner=0 --group=0 --file "$data/$release/logs.tar.xz" -- *

"$python" "$data/make_api.py" >"$data/api.json"
"$python" "$data/make_private.py" >"$data/$release/private.json"
cd format5
"$python" "$data/make_pickles.py" >"$data/$release/pickles.json"
