#!/usr/bin/env bash
# run-steps.sh STEP…: runs steps of tests/steps.mk, also after a failure, and ends with their results and the counts of the Rust tests.
# A step that cannot run on this host is skipped, with those that need it. With STRICT=1, that is a failure.
set -uo pipefail
log=$(mktemp)
trap 'rm -f "$log"' EXIT
${MAKE:-make} --no-print-directory --silent --jobs=1 --keep-going "$@" 2>&1 | tee "$log"
status=$?

echo
awk -v steps="$*" -v status=$status -v strict="${STRICT:-0}" '
    /^test .* \.\.\. FAILED/ { print }
    /^test .* \.\.\. ignored, / { sub(/.* \.\.\. ignored, /, ""); reasons[$0]++ }
    /^test result:/ { passed += $4; failed += $6; ignored += $8 }
    match($0, /== [a-z0-9-]+: (passed|failed|skipped) in /) { $0 = substr($0, RSTART); print; seen[$2]; results[$3]++ }
    END {
        for (i = 1; i <= split(steps, names); i++)
            if (!(names[i] ":" in seen)) print "== " names[i] ": skipped, because it needs one of the steps above"
        for (reason in reasons) printf "%4d ignored: %s\n", reasons[reason], reason
        if (passed + failed) printf "%d passed, %d failed, %d ignored\n", passed, failed, ignored
        exit status && (strict != "0" || results["failed"] || !results["skipped"])
    }' "$log"
