#!/bin/sh
# Runs the pipeline on the licenses of Quorate, and compares its result with that of wc.
set -eu
/quorate pipeline run /words.toml /texts/* --watch
words=$(/quorate pipeline results words --lines)
echo "the pipeline has counted $words words"
test "$words" -eq "$(cat /texts/* | wc -w)"
