#!/usr/bin/env bash
# make-films.sh DIR: writes three tiny films below DIR.
set -euo pipefail
[ $# = 1 ] || { echo "usage: ${0##*/} DIR" >&2; exit 2; }
mkdir -p -- "$1/2025" "$1/2026/spring"
cd -- "$1"

film() { # film PATH SECONDS FRAME_RATE OPTION…
    ffmpeg -v error -nostdin -y -f lavfi -i "testsrc2=size=96x64:rate=$3" "${@:4}" -t "$2" \
        -c:v libx264 -preset veryfast -g 48 -threads 1 -bitexact "./$1"
}
film 2025/harbor.mkv 25 24000/1001 -f lavfi -i sine=440:beep_factor=2:sample_rate=8000 -c:a aac -bf 3 -b_strategy 0
film 2026/harbor.mkv 15 25 -bf 0
film "2026/spring/Zoë's day, 100%.mkv" 4 30 -f lavfi -i sine=330:sample_rate=8000 -c:a flac
