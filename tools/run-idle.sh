#!/usr/bin/env bash
# run-idle.sh NICENESS COMMAND…: runs a command with the processor time that other programs leave.
#
# `nice` alone ranks a command only within its session, and Linux gives that session as much time as all containers together. So
# the command gets a session of its own, which has the niceness too. See "The autogroup feature" in sched(7).
set -euo pipefail
niceness=$1
shift
[ -e /proc/self/autogroup ] || exec nice -n "$niceness" "$@"

# shellcheck disable=SC2016 # the inner shell expands them
setsid env --default-signal=INT,QUIT bash -c '{ echo "$0" > /proc/self/autogroup; } 2> /dev/null; exec nice -n "$0" "$@"' "$niceness" "$@" &
# Ctrl-C does not reach another session.
trap 'kill -- -$!' INT TERM HUP
wait $!
