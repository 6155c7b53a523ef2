# The parts of `make soak`. Each can run alone, and tests/README.md describes them.

SOAK := $(abspath $(TARGET))/soak
SHIPPED := $(abspath $(or $(BINARIES),$(TARGET)/dist-build/cargo/x86_64-unknown-linux-gnu/dist))
# The shipped programs and the test programs. The latter start the `quorate` next to them.
SOAK_BIN := $(SOAK)/bin
# With `tokio_unstable`, a seed reproduces a simulation of the holders.
SOAK_CARGO := env -u CARGO_BUILD_TARGET RUSTFLAGS='--cfg tokio_unstable -C overflow-checks' CARGO_TARGET_DIR=$(SOAK) $(CARGO)
SOAK_TEST := $(SOAK_CARGO) test --release --workspace --all-features
SIMULATE := $(SOAK)/release/simulate --jobs $$(nproc)
SHIPPED_IMAGES := BINARIES=$(SHIPPED) SBOM=$(SOAK)/debug/sbom OUT=$(abspath $(TARGET))/images deploy/images/build

SOAK_FEATURES := $(addprefix soak-features-,1 2 3 4)
SOAK_SIMULATIONS := soak-queue-1 soak-queue-2 soak-queue-in-store soak-leases
SOAK_PROCESSES := soak-limits soak-queue-faults soak-other-faults soak-containers soak-sizes soak-kubernetes
SOAK_PARTS := $(SOAK_FEATURES) soak-crates upgrade-test soak-parsers-build soak-parsers soak-tools \
    $(SOAK_SIMULATIONS) $(if $(BINARIES),,soak-shipped) $(SOAK_PROCESSES) soak-units-build soak-tests-build soak-tests soak-films
.PHONY: $(SOAK_PARTS) soak-programs

# The parts use real clocks or all processors, so they run one after the other.
soak: ## run everything with large counts, for several hours; tests/README.md names the parts, which can run alone
	@tools/setup.sh full || true
	$(RUN_STEPS) $(SOAK_PARTS)

$(filter soak-%,$(SOAK_PARTS)): SHELL := tools/run-timed.sh
$(filter soak-%,$(SOAK_PARTS)): .SHELLFLAGS = $@

$(SOAK_FEATURES): soak-features-%:
	FEATURES_PART=$*/$(words $(SOAK_FEATURES)) tools/check-crates.py features

soak-crates:
	$(call NEEDS,python3 cargo-deny)
	$(MAKE) --no-print-directory package deny

soak-parsers-build:
	tests/coverage/run 0

soak-parsers: soak-parsers-build
	tests/coverage/run 60

soak-tools:
	$(SOAK_CARGO) build --release -p quorate -p quorate-containers -p quorate-processes -p quorate-sim -p transcode --bins
	$(SOAK_CARGO) build -p quorate-deploy --bin sbom

$(SOAK_SIMULATIONS): soak-tools

soak-queue-1:
	$(SIMULATE) --from 100000 --seeds 25000

soak-queue-2:
	$(SIMULATE) --from 125000 --seeds 25000

soak-queue-in-store:
	$(SIMULATE) --pattern queue-in-store --from 100000 --seeds 50000
	$(SIMULATE) --pattern disks --from 100000 --seeds 5000
	$(SIMULATE) --pattern storms --from 100000 --seeds 5000

soak-leases:
	$(SIMULATE) --pattern election --from 100000 --seeds 50000
	$(SIMULATE) --pattern stores --from 100000 --seeds 50000
	$(SIMULATE) --pattern holders --from 100000 --seeds 20000

soak-shipped:
	[ "$$(uname -sm)" = 'Linux x86_64' ] || { echo 'a release is built on Linux for x86-64' >&2; exit 116; }
	ARCHES=x86_64 deploy/dist/build

soak-programs: soak-tools $(if $(BINARIES),,soak-shipped)
	rm -rf $(SOAK_BIN)
	mkdir $(SOAK_BIN)
	cp $(SOAK)/release/{chaos,e2e,transcode} $(SHIPPED)/quorate $(SOAK_BIN)

$(SOAK_PROCESSES): soak-programs

soak-limits:
	$(MAKE) --no-print-directory limits deep-test BINARIES=$(SOAK_BIN)

soak-queue-faults:
	$(SOAK_BIN)/chaos --seed 7 --seconds 900 --kills 100 --pauses 40 --partitions 60
	$(SOAK_BIN)/chaos --pattern pipeline --seed 7 --hundreds 100

soak-other-faults:
	$(SOAK_BIN)/chaos --pattern election --seed 7 --faults 200
	$(call NEEDS,initdb)
	$(SOAK_BIN)/chaos --pattern postgres --seed 7 --faults 200

soak-containers:
	$(NEEDS_DOCKER)
	$(SHIPPED_IMAGES)
	$(SOAK_BIN)/e2e --only attacks

soak-sizes:
	$(NEEDS_DOCKER)
	[ -f $(TOOLS)/libdeflate/packages ] || $(call LACKS,libdeflate)
	CHECK_SIZES=1 $(SHIPPED_IMAGES)

soak-kubernetes:
	[ -d /sys/fs/cgroup/memory ] || { echo 'the test cluster needs cgroup v1' >&2; exit 117; }
	$(NEEDS_DOCKER)
	$(NEEDS_EXAMPLES)
	$(NEEDS_CLUSTER)
	$(MAKE) --no-print-directory kube-test BINARIES=$(SHIPPED)

# These tests need the hooks for planted bugs and for the next machine level.
soak-units-build:
	$(SOAK_TEST) --no-run --lib

soak-tests-build: soak-units-build
	$(SOAK_TEST) --no-run

soak-tests: soak-tests-build
	list() { $(SOAK_TEST) --quiet "$$@" --list | $(AS_SKIPS); }
	others=$$(list --test films -- && list --tests -- $(CGROUP_TEST))
	$(SOAK_TEST) --no-fail-fast --tests -- --include-ignored --exact $$others
	$(SOAK_TEST) --doc

soak-films: soak-tests-build
	$(call NEEDS,ffmpeg)
	$(SOAK_TEST) --test films -- --include-ignored
	$(call NEEDS,weed)
	tools/test-seaweedfs.sh $(SOAK_TEST) --test cli --
	$(call NEEDS,chromium)
	[ -d $(TARGET)/playback/js/videojs/resources ] || $(call LACKS,Video.js)
	$(MAKE) --no-print-directory demo-ladder
	examples/transcode/check-playback.py target/demo-ladder/film $(TARGET)/playback
