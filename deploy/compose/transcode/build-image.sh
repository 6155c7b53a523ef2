#!/usr/bin/env bash
# Builds example/transcode:0.1.2 from ffmpeg of this host, the example in this repository, and the binary in
# quorate/quorate:0.1.2 (`make images` first).
set -euo pipefail
cd "$(dirname "$0")/../../.."
# The image needs the ffmpeg of the system, because a copy below target does not run elsewhere.
tools/install-debian.sh ffmpeg ffmpeg
transcode=${TRANSCODE:-${CARGO_TARGET_DIR:-target}/debug/transcode}
[ -x "$transcode" ] || "${CARGO:-cargo}" build -p transcode
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
deploy/images/pack-host-files.sh "$context/rootfs.tar" \
    "$(command -v ffmpeg)=/usr/bin/ffmpeg" "$(command -v ffprobe)=/usr/bin/ffprobe" "$transcode=/transcode"
mkdir "$context/blobs"
touch "$context/blobs/.keep"
cp deploy/compose/transcode/Dockerfile "$context"
deploy/images/docker-build --tag example/transcode:0.1.2 "$context"
