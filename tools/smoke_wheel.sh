#!/usr/bin/env bash
# Install the built wheel in an empty environment and use it from another folder as a new user does.
#   tools/smoke_wheel.sh DIST WORK [PYTHON]
set -euo pipefail
dist="$(cd "$1" && pwd)"
mkdir -p "$2/home"
work="$(cd "$2" && pwd)"
root="$(cd "$(dirname "$0")/.." && pwd)"

"${3:-$root/.venv/bin/python}" -m venv "$work/venv"
wheel="$(ls "$dist"/*.whl | tail -n 1)"
# the versions of the lock, only those that the wheel asks for
sed -E 's/ *\\$//; /^ +--hash/d; /^ *#/d' "$root/requirements/dev.txt" >"$work/constraints.txt"
"$work/venv/bin/python" -m pip install --quiet --disable-pip-version-check -c "$work/constraints.txt" "$wheel"

cd "$work"
export HOME="$work/home" PATH="$work/venv/bin:$PATH"
kvql --version
kvql :memory: -c "PUT a 'from a wheel'; GET a" | grep -q 'from a wheel'
kvql ./folder -c "PUT a 'in a folder'"
kvql ./folder -c "GET a" | grep -q 'in a folder'

kvql-server start --listen localhost:0 >printed 2>server.log &
server=$!
trap 'kill "$server" 2>/dev/null || true; wait "$server" 2>/dev/null || true' EXIT
for _ in $(seq 1200); do grep -q '^  ' printed && break; sleep 0.05; done
command="$(sed -n 's/^  //p' printed)"
cd /
bash -c "$command -c \"PUT k 'over TLS'; GET k\"" | grep -q 'over TLS'
kill -TERM "$server"
wait "$server"
trap - EXIT
echo "the wheel works: in memory, in a folder, and over TLS"
