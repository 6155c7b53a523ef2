#!/usr/bin/env bash
# with-postgres.sh COMMAND...: runs a command with a private PostgreSQL server, whose URL replaces the first argument that is {}.
# The server syncs each commit, and listens only on a Unix socket in its own directory. Both are removed when the command ends.
# The exit code is that of the command, or 69 if PostgreSQL is missing or does not start.
set -euo pipefail
initdb=$("$(dirname "$0")/find-program.sh" initdb) || exit 69
programs=$(dirname "$(readlink -f "$initdb")")

# The path of a socket must be short, TMPDIR may be closed to other users, and /tmp may be in memory.
dir=$(mktemp -d /var/tmp/quorate-postgres-XXXXXX)
as_server=(env -i)
run() { (cd "$dir" && "${as_server[@]}" "$programs/$1" -D data "${@:2}" < /dev/null >> log 2>&1); }
trap 'run pg_ctl stop -m immediate || true; rm -rf "$dir"' EXIT

# The server does not run as root, so root starts it as this user, which every distribution has.
if [ "$(id -u)" = 0 ]; then
    chown 65534:65534 "$dir"
    as_server=(setpriv --reuid 65534 --regid 65534 --clear-groups env -i)
fi

start() {
    run initdb --no-sync --no-locale -E UTF8 -U postgres --auth trust || return
    # The sizes keep a benchmark in memory, and free of checkpoints.
    cat >> "$dir/data/postgresql.conf" << END
listen_addresses = ''
unix_socket_directories = '$dir'
port = 5432
fsync = on
synchronous_commit = on
shared_buffers = 512MB
max_wal_size = 4GB
END
    run pg_ctl start --wait
}
start || { echo 'PostgreSQL does not start:' >&2; tail -n 20 "$dir/log" >&2; exit 69; }

command=("$@")
for index in "${!command[@]}"; do
    if [ "${command[index]}" = '{}' ]; then
        command[index]="postgres://postgres@${dir//\//%2F}:5432/postgres"
        break
    fi
done

# The shell handles signals only while it waits for a command in the background. The server must outlive that command.
"${command[@]}" &
child=$!
trap 'kill "$child" 2> /dev/null || true' HUP INT TERM
while true; do
    wait "$child" && exit
    status=$?
    kill -0 "$child" 2> /dev/null || exit "$status"
done
