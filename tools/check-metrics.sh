#!/usr/bin/env bash
# check-metrics.sh QUORATE DIR [pictures | screenshots | TEST…]: tests the metrics, dashboards, alerts and KEDA scaler of this binary. DIR has the
# Python environment. `pictures` and `screenshots` create those of the docs instead.
# Exits with 116 unless `make setup FULL=1` has installed its programs.
set -euo pipefail
export QUORATE=$(realpath "$1")
dir=$(realpath -m "$2")
shift 2
cd "$(dirname "$0")/../tests/observability"

../../tools/find-venv.sh "$dir/venv" requirements.txt full

for program in prometheus promtool docker-compose; do
    found=$(../../tools/find-program.sh $program)
    PATH=$PATH:${found%/*}
done

export no_proxy=127.0.0.1,localhost NO_PROXY=127.0.0.1,localhost PYTHONDONTWRITEBYTECODE=1 GRPC_VERBOSITY=NONE
case ${1:-} in pictures | screenshots) exec "$dir/venv/bin/python" "$1.py" ;; esac
exec "$dir/venv/bin/python" -m unittest --verbose "$@"
