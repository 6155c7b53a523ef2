#!/usr/bin/env bash
# Builds example/film-tools:1 and example/film-encoder:1 from the ffmpeg of this host, without a registry.
# ENGINE=podman builds them for Podman, and TAG replaces the tag 1.
set -euo pipefail
cd "$(dirname "$0")"
files=(/bin/sh)
for program in bash cp ffmpeg ffprobe; do
    path=$(command -v "$program") || { echo "install $program first" >&2; exit 69; }
    files+=("$path=/usr/bin/$program")
done
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
# Commands run as any user.
umask 022
../../deploy/images/pack-host-files.sh "$context/rootfs.tar" "${files[@]}"
install Dockerfile encode "$context"
build=(../../deploy/images/docker-build)
[ "${ENGINE:-docker}" = docker ] || build=("$ENGINE" build --quiet)
for image in tools encoder; do
    "${build[@]}" --target "$image" --tag "example/film-$image:${TAG:-1}" "$context"
done
