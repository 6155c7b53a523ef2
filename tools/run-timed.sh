#!/usr/bin/env bash
# run-timed.sh STEP SCRIPT: the shell of the steps in tests/steps.mk. It runs the script, and prints its result and its times.
TIMEFORMAT='%0R s; CPU: %0U s user, %0S s system'
{ times=$({ time bash -euo pipefail -c "$2" >&3 2>&4 3>&- 4>&-; } 2>&1); } 3>&1 4>&2
status=$?
# No program under test uses these two codes. The usual 69 is a failure, because quorate exits with it if a server is unavailable.
case $status in
    0) result=passed ;;
    116) result=skipped ;;
    # No installation can give the kernel a feature, so this is no failure in CI either.
    117) result=skipped status=0 ;;
    *) result=failed ;;
esac
# The page of a green run must show what it has not tested.
if [ $result = skipped ] && [ -n "${GITHUB_ACTIONS:-}" ]; then echo "::warning::$1 was skipped, because this runner cannot run it"; fi
echo "== $1: $result in $times"
exit $status
