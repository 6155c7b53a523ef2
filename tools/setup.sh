#!/usr/bin/env bash
# setup.sh [full]: installs the programs that CI needs, unless they are there. `full` adds those of `make test-full` and `make soak`.
# It continues after a failure. At the end, it names what is missing and exits with 116.
set -uo pipefail
[[ $* == '' || $* == full ]] || { echo "usage: ${0##*/} [full]" >&2; exit 2; }
cd "$(dirname "$0")/.." || exit
target=${CARGO_TARGET_DIR:-target}
missing=

# need NAME COMMAND…
need() { "${@:2}" > /dev/null < /dev/null || missing+="${missing:+, }$1"; }

install_python() {
    has_python() { python3 -c 'import sys, ensurepip; sys.exit(sys.version_info < (3, 11))' 2> /dev/null; }
    has_python && return
    [ "$(id -u)" = 0 ] && { apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y python3-venv; } >&2 && has_python
}

install_node() {
    node -e 'process.exit(parseInt(process.versions.node) < 20 ? 1 : 0)' 2> /dev/null || tools/install-conda.sh node nodejs=24
}

need 'Python 3.11 or newer with venv' install_python
need ffmpeg tools/install-ffmpeg.sh
need 'the oldest ffmpeg (from micromamba)' tools/install-conda.sh ffmpeg-oldest 'ffmpeg=5.1.2=gpl*'
need 'the newest ffmpeg (from micromamba)' tools/install-conda.sh ffmpeg-newest 'ffmpeg=9.0.2=gpl*'
need 'exiftool (from micromamba)' tools/install-conda.sh exiftool exiftool=13.54
need PostgreSQL tools/install-postgres.sh
# The libraries come first, because the script stops at the package with the program.
need PgBouncer tools/unpack-debian-program.sh pgbouncer libc-ares2 libcares2 libevent-2.1-7 libevent-2.1-7t64 pgbouncer
need nginx tools/unpack-debian-program.sh nginx nginx
need promtool tools/unpack-debian-program.sh promtool promtool prometheus
need 'Kubernetes and Helm (from micromamba)' tests/kube/cluster tools
need 'buf (from micromamba)' tools/install-conda.sh buf buf=1.66.0
need Node install_node
need curl tools/install-debian.sh curl curl
need jq tools/install-debian.sh jq jq
need ip tools/install-debian.sh ip iproute2
need 'Go (from micromamba)' tools/install-conda.sh go go-nocgo=1.26.3
need moto tools/install-venv.sh "$target/moto" tests/s3/requirements.txt
need 'the Python packages of the tests' tools/lint-python.sh --install
need cargo-deny tools/install-cargo-tool.sh cargo-deny "$(realpath -m "$target")/tools/cargo-deny"
need 'a running Docker' docker version
need docker-compose tools/install-compose.sh
need 'a current docker-compose (from micromamba)' tools/install-conda.sh docker-compose docker-compose=5.5.1

if [ "$*" = full ]; then
    need Chromium tools/install-debian.sh chromedriver chromium chromium-driver fonts-liberation
    need Video.js "$target/python/bin/python" examples/transcode/check-playback.py --install "$target/playback"
    need 'the ffmpeg of the system' tools/install-debian.sh ffmpeg ffmpeg
    need MinIO tools/install-minio.sh
    need libdeflate deploy/images/compress
    need cargo-fuzz tools/install-cargo-tool.sh cargo-fuzz "$(realpath -m "$target")/tools/cargo-fuzz"
    need SeaweedFS tools/install-conda.sh weed seaweedfs=4.18
    ! tests/kube/cluster check 2> /dev/null || need 'the packages of the test cluster' tests/kube/cluster install
    need Meilisearch tools/install-conda.sh meilisearch meilisearch=1.5.1
    need 'Datasette and the client of Meilisearch' tools/install-venv.sh "$target/leaves" tests/leaves/requirements.txt
    need 'the generators and compilers of clients' tools/check-clients.sh --install
    need schemathesis tools/install-venv.sh "$target/schemathesis" tests/openapi/requirements.txt
    need Prometheus tools/unpack-debian-program.sh prometheus prometheus
    need 'the Python packages for the metrics' tools/install-venv.sh "$target/observability/venv" tests/observability/requirements.txt
fi

[ -z "$missing" ] || { echo "still missing: $missing" >&2; exit 116; }
