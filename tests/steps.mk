# The steps of `make test` and `make e2e`. Each can run alone, as in `make test-python`, and prints its time.

TEST_STEPS := test-rust test-doc test-simulations test-chaos test-fuzz test-python test-openapi test-dashboard test-archives \
    test-chart compat-rust compat-programs
E2E_STEPS := e2e-containers e2e-metrics e2e-kubernetes
SETUP_STEPS := test-build test-install test-list e2e-images
STEPS := $(SETUP_STEPS) $(TEST_STEPS) $(E2E_STEPS) lint deny upgrade-test kube-test demo-kubernetes
.PHONY: $(STEPS)

RUN_STEPS = $(MAKE) --no-print-directory --silent --jobs --keep-going --output-sync=target
$(STEPS): SHELL := tools/run-timed.sh
$(STEPS): .SHELLFLAGS = $@ $(if $(filter $@,$(SETUP_STEPS)),,$(FAILURES))
# All steps share one build. It is static, because an image contains only the binary. With `tokio_unstable`, tokio accepts a seed.
$(STEPS) fuzz: export CARGO_BUILD_TARGET := $(HOST)
$(STEPS) fuzz: export RUSTFLAGS := -C target-feature=+crt-static --cfg tokio_unstable
# The same commit gets the same verdict. `make soak` explores other cases.
$(STEPS): export PROPTEST_RNG_SEED ?= 1
# Work without a real clock uses the processor time that the other steps leave.
IDLE := tools/run-idle.sh 12
# The simulations can use all processors, so they should be the step that remains at the end.
LAST := tools/run-idle.sh 19
NEXTEST = PATH="$$PATH:$(TOOLS)/cargo-nextest/bin:$(TOOLS)/kubectl/bin" $(CARGO) nextest

# In `make test`, the steps with a real clock run one after the other. A second lane has the steps that lock cargo's build
# directory, and runs next to them, as the simulations do. A failed step adds its name to the file FAILURES, and its lane continues.
ifdef FAILURES
test-chaos: test-rust
test-python: test-chaos
test-openapi: test-python
test-dashboard: test-openapi
test-chart: test-dashboard
test-fuzz: test-chart
compat-programs: test-fuzz

test-doc: test-list
test-archives: test-doc
compat-rust: test-archives
lint: compat-rust
deny: test-install

# The containers come last, because all of them together get only the processor time of one session, and a compiler stalls their syncs.
e2e-images: compat-programs compat-rust $(filter lint,$(MAKECMDGOALS))
e2e-containers: e2e-metrics
e2e-kubernetes: e2e-containers
endif

# The `+` shows the output of the two longest steps at once, and not when they end.
test-build:
	+$(CARGO) test --workspace --all-features --no-run

# This runs during the build. A test that still lacks its program prints a note, or fails in CI.
test-install:
	tools/install-ffmpeg.sh
	tools/install-cargo-tool.sh cargo-nextest $(TOOLS)/cargo-nextest
	{
	    tools/install-chromium.sh
	    tools/install-postgres.sh
	    tests/kube/cluster tools
	    tools/unpack-debian-program.sh nginx nginx
	    tools/unpack-debian-program.sh pgbouncer libc-ares2 libcares2 libevent-2.1-7 libevent-2.1-7t64 pgbouncer
	    tools/unpack-debian-program.sh promtool promtool prometheus
	    command -v kubectl || test -x $(TOOLS)/kubectl/bin/kubectl \
	        || micromamba create --quiet --yes --prefix $(TOOLS)/kubectl --channel conda-forge kubernetes-client
	    tools/install-venv.sh $(TARGET)/$(HOST)/tmp/moto tests/s3/requirements.txt
	    tools/install-venv.sh $(TARGET)/schemathesis tests/openapi/requirements.txt
	    tools/install-venv.sh $(TARGET)/python clients/python/tests/requirements.txt
	    tools/check-compat.sh --install
	} > /dev/null || true

# With these lists, nextest does not call cargo, and does not wait for its lock.
test-list: test-build test-install
	$(NEXTEST) list --workspace --all-features --cargo-quiet --list-type binaries-only --message-format json > $(TARGET)/test-programs.json
	$(CARGO) metadata --all-features --no-deps --format-version 1 > $(TARGET)/test-crates.json

test-rust: test-list
	+$(NEXTEST) run --binaries-metadata $(TARGET)/test-programs.json --cargo-metadata $(TARGET)/test-crates.json

test-doc:
	$(IDLE) $(CARGO) test --workspace --all-features --doc --no-fail-fast

test-simulations: test-build
	$(LAST) $(BIN)/simulate --seeds 100
	$(LAST) $(BIN)/simulate --pattern election --seeds 300
	$(LAST) $(BIN)/simulate --planted --seeds 500
	$(LAST) $(BIN)/simulate --pattern election --planted --seeds 2000
	$(LAST) $(BIN)/simulate --pattern queue-in-store --seeds 40
	$(LAST) $(BIN)/simulate --pattern queue-in-store --planted --seeds 500
	$(LAST) $(BIN)/simulate --pattern stores --seeds 250
	$(LAST) $(BIN)/simulate --pattern stores --planted --seeds 1000
	$(LAST) $(BIN)/simulate --pattern holders --seeds 120
	$(LAST) $(BIN)/simulate --pattern holders --planted --seeds 1000

test-chaos: test-build
	$(BIN)/chaos --seed 1 --seconds 45 --kills 8 --pauses 3 --partitions 4
	$(BIN)/chaos --pattern pipeline --seed 1 --hundreds 10
	$(BIN)/chaos --pattern election --seed 1 --faults 14
	$(BIN)/chaos --pattern postgres --seed 1 --faults 8

test-fuzz: test-build
	$(BIN)/fuzz --seconds 0

test-python: test-build
	tools/check-python-package.sh $(BIN)/quorate $(abspath $(TARGET))/python

test-openapi: test-build
	tools/check-openapi.sh $(BIN)/quorate $(abspath $(TARGET))/schemathesis

test-dashboard: test-build
	tools/check-dashboard.sh $(BIN)/quorate

test-chart:
	command -v micromamba > /dev/null || { echo 'not checked: the Helm chart; install micromamba' >&2; exit $${CI:+1}; }
	export PATH="$$(tests/kube/cluster tools):$$PATH"
	deploy/helm/render-bases.sh --check
	python3 tests/kube/test_chart.py

test-archives:
	if command -v python3 > /dev/null; then $(IDLE) tools/check-crates.py archives; else echo 'not checked: the packages; install Python' >&2; fi

compat-rust:
	$(IDLE) tools/check-compat-rust.sh

compat-programs: test-build
	tools/check-compat.sh $(BIN)/quorate

e2e-images: test-build
	docker version > /dev/null 2>&1 || { echo 'not checked: the containers; start Docker' >&2; exit $${CI:+1}; }
	tools/install-compose.sh
	tools/install-ffmpeg.sh
	FOR_TESTS=1 BINARIES=$(or $(BINARIES),$(BIN)) SBOM=$(BIN)/sbom OUT=$(abspath $(TARGET))/images CARGO="$(CARGO)" deploy/images/build
	deploy/worker/build-image.sh
	deploy/compose/election/build-image.sh
	deploy/compose/nginx/build-image.sh
	deploy/compose/pipeline/build-image.sh
	TRANSCODE=$(BIN)/transcode deploy/compose/transcode/build-image.sh
	SEARCH=$(BIN)/search deploy/compose/search/build-image.sh
	# The writing of these gigabytes would otherwise stall the syncs of the next steps.
	sync

e2e-containers: e2e-images
	$(BIN)/e2e

e2e-kubernetes: e2e-images
	tests/kube/cluster check || { echo 'not checked: the chart on a real Kubernetes' >&2; exit 0; }
	tests/kube/test_cluster.py --short

e2e-metrics: e2e-images
	tools/check-metrics.sh $(BIN)/quorate $(TARGET)/observability
