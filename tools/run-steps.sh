#!/usr/bin/env bash
# run-steps.sh STEP… [--in-pairs STEP…]: runs steps of tests/steps.mk, also after a failure, and ends with their results and the counts of the Rust tests.
# A step that cannot run on this host is skipped, with those that need it. With STRICT=1, that is a failure.
# The steps after --in-pairs run last, two at a time. The output of each appears when it ends.
set -uo pipefail
log=$(mktemp)
trap 'rm -f "$log"' EXIT
steps="$*"
alone=${steps%%--in-pairs*}
paired=${steps#"$alone"}
paired=${paired#--in-pairs}
status=0
run() { ${MAKE:-make} --no-print-directory --silent --keep-going "$@" 2>&1 | tee -a "$log" || status=$?; }
run --jobs=1 $alone
# Cargo would warn that it cannot reach the job server of make.
[ -z "$paired" ] || CARGO_MAKEFLAGS= run --jobs=2 --output-sync=target $paired

echo
awk -v steps="$alone $paired" -v status=$status -v strict="${STRICT:-0}" '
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
