#!/usr/bin/env bash
# Prints the directory of an ffmpeg with libx264 and of its ffprobe, and installs them if they are missing. It runs unattended.
# Root, or sudo without a password, gets the package of the distribution. Other users get a copy below target/tools, or the package of Homebrew.
# Exits with 69 and says how to install them if all that fails.
set -euo pipefail
cd "$(dirname "$0")/.."
own=${CARGO_TARGET_DIR:-target}/tools/ffmpeg
[[ $own == /* ]] || own=$PWD/$own
have() { command -v "$1" > /dev/null; }

exit_if_found() {
    hash -r
    for ffmpeg in "$own/bin/ffmpeg" "$(command -v ffmpeg)"; do
        if [ -x "${ffmpeg%/*}/ffprobe" ] && [[ $("$ffmpeg" -encoders 2> /dev/null < /dev/null) == *' libx264 '* ]]; then
            echo "${ffmpeg%/*}"
            exit 0
        fi
    done
}

if have apt-get; then install='apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends ffmpeg'
elif have apk; then install='apk add --update-cache ffmpeg'
elif have pacman; then install='pacman -S --noconfirm --needed ffmpeg'
elif have zypper; then install='zypper --non-interactive install ffmpeg'
elif have dnf; then install='dnf install -y ffmpeg'
else install=
fi

from_distribution() {
    [ -n "$install" ] || return
    if [ "$(id -u)" = 0 ]; then sh -c "$install"; else sudo -n true 2> /dev/null && sudo -n sh -c "$install"; fi
}

# Unpacks the packages that this host lacks. With its own lists and cache, apt-get needs no root.
from_debian_archives() {
    have apt-get && mkdir -p "$own"/{bin,apt/{lists,archives}/partial} || return
    local apt=(apt-get -qq -o "Dir::State::Lists=$own/apt/lists" -o "Dir::Cache=$own/apt" -o Debug::NoLocking=1)
    "${apt[@]}" update || true
    "${apt[@]}" install --download-only --reinstall --no-install-recommends ffmpeg || return
    for archive in "$own"/apt/archives/*.deb; do dpkg-deb --extract "$archive" "$own/debian" || return; done
    rm -r "$own/apt"
    libraries=$(find "$own/debian" -name 'lib*.so*' -printf '%h\n' | sort -u | paste -s -d:)
    for program in ffmpeg ffprobe; do
        printf '#!%s\nLD_LIBRARY_PATH=%q exec %q "$@"\n' "$BASH" "$libraries" "$own/debian/usr/bin/$program" > "$own/bin/$program"
    done
    chmod +x "$own"/bin/*
}

# The tests of the transcoder know versions up to 9. Only the builds under the GPL have libx264.
# The links keep the other programs of the environment out of PATH.
from_conda_forge() {
    conda=$(command -v micromamba || command -v mamba || command -v conda) || return
    "$conda" create --quiet --yes --prefix "$own/conda" --override-channels --channel conda-forge 'ffmpeg=9.*=gpl*' || return
    mkdir "$own/bin" && ln -s ../conda/bin/{ffmpeg,ffprobe} "$own/bin"
}

from_homebrew() { have brew && brew install ffmpeg; }

exit_if_found
echo 'ffmpeg with libx264 is missing; trying to install it' >&2
for source in from_distribution from_debian_archives from_conda_forge from_homebrew; do
    rm -rf "$own"
    if $source < /dev/null >&2; then exit_if_found; fi
done
{
    echo 'ffmpeg could not be installed. Do one of these, and try again:'
    [ -z "$install" ] || echo "  - run: sudo sh -c '$install'"
    echo '  - install micromamba or Homebrew'
    echo '  - put ffprobe and an ffmpeg with libx264 into PATH: https://ffmpeg.org/download.html'
} >&2
exit 69
