#!/usr/bin/env bash
# Builds example/transcode:0.2.0 from examples/transcode/Dockerfile, the transcoder of this checkout, and the binary in
# quorate/quorate:0.2.0 (`make images` first). Its base has the ffmpeg of this host, so that it needs no network.
# It also builds example/pause:0.2.0.
set -euo pipefail
cd "$(dirname "$0")/../../.."
# The image needs the ffmpeg of the system, because a copy below target does not run elsewhere.
tools/install-debian.sh ffmpeg ffmpeg
transcode=${TRANSCODE:-${CARGO_TARGET_DIR:-target}/debug/transcode}
[ -x "$transcode" ] || "${CARGO:-cargo}" build -p transcode
container=$(docker create quorate/quorate:0.2.0)
work=$(mktemp -d)
trap 'rm -rf "$work"; docker rm "$container" > /dev/null' EXIT
mkdir "$work/base" "$work/bin"

files=(/bin/sh)
for program in ffmpeg ffprobe install; do files+=("$(command -v "$program")=/usr/bin/$program"); done
deploy/images/pack-host-files.sh "$work/base/rootfs.tar" "${files[@]}"
# Unlike `docker import`, a build reuses the image of the last run.
printf 'FROM scratch\nADD rootfs.tar /\n' > "$work/base/Dockerfile"
base=$(deploy/images/docker-build "$work/base")

docker cp "$container:/quorate" - | tar -x -C "$work/bin"
install "$transcode" "$work/bin/transcode"
deploy/images/docker-build --file examples/transcode/Dockerfile --build-arg "BASE=$base" --tag example/transcode:0.2.0 "$work/bin"
deploy/compose/pause/build-image.sh
