#!/usr/bin/env bash
# check-openapi.sh QUORATE VENV: compares the responses of this binary with its OpenAPI documents. VENV has schemathesis.
# Exits with 116 unless `make setup FULL=1` has installed its programs.
set -euo pipefail
quorate=$1 venv=$2
cd "$(dirname "$0")/../tests/openapi"

../../tools/find-venv.sh "$venv" requirements.txt full

export no_proxy=127.0.0.1 NO_PROXY=127.0.0.1
dir=$(mktemp -d)
QUORATE_BLOBS=file://$dir/blobs "$quorate" dev --listen 127.0.0.1:0 --ops-listen 127.0.0.1:0 > "$dir/log" 2>&1 &
server=$!
trap 'kill $server 2> /dev/null || true; wait; rm -r "$dir"' EXIT
apis() { sed -n 's/^  API  *\(http:[^ ]*\) .*/\1/p' "$dir/log"; }
for _ in {1..300}; do
    if [ "$(apis | wc -l)" = 3 ] || ! kill -0 $server 2> /dev/null; then break; fi
    sleep 0.1
done

export PYTHONDONTWRITEBYTECODE=1 HYPOTHESIS_STORAGE_DIRECTORY=$dir/hypothesis
checks=()
for api in $(apis); do
    "$venv/bin/schemathesis" run "$api/openapi.json" > "$dir/${api##*:}" &
    checks+=($!)
done
if [ ${#checks[@]} != 3 ]; then cat "$dir/log"; exit 1; fi
failed=0
for check in "${checks[@]}"; do wait "$check" || failed=1; done
cat "$dir"/[0-9]*
[ $failed = 0 ] || cat "$dir/log"
exit $failed
