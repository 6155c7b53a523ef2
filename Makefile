# The tasks of this repository. `make` lists them.
#
# They need the stable Rust toolchain, gcc and make, and run unattended.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.ONESHELL:

CARGO ?= cargo
TARGET := $(or $(CARGO_TARGET_DIR),target)
HOST := $(shell rustc -vV | sed -n 's/^host: //p')
BIN := $(abspath $(TARGET))/$(HOST)/debug
# Programs that the tests need, and that this host lacks.
TOOLS := $(abspath $(TARGET))/tools
# The film of `make demo`. The shell reads it, so that its name can contain any character.
export INPUT
# The demo is built once, so it skips the extra work that makes a second build faster, and the client for Kubernetes.
BUILD_DEMO = CARGO_INCREMENTAL=0 $(CARGO) build --no-default-features -p quorate -p transcode

.PHONY: help build images e2e demo demo-ladder test compat upgrade-test deep-test chaos fuzz soak bench profile bench-nats bench-etcd lint features package deny clean

include tests/steps.mk

help: ## list the targets
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z0-9-]+):.*## /\1|/' | awk -F'|' '{ printf "make %-16s %s\n", $$1, $$2 }'

build: ## build the crates and the quorate binary, optimized
	$(CARGO) build --release

images: ## build the container images and their bills of materials; needs docker
	OUT=$(abspath $(TARGET))/images CARGO="$(CARGO)" deploy/images/build

e2e: ## test real containers on the Docker engine of this host: faults, restarts, full disks, unauthorized peers, Compose files; and metrics with Prometheus
	+$(RUN_STEPS) $(E2E_STEPS)

demo: ## transcode a film with three queue nodes and three workers while some are killed; INPUT=film.mp4 uses your own
	tools/install-ffmpeg.sh
	$(BUILD_DEMO)
	exec $(TARGET)/debug/transcode demo --dir target/demo $${INPUT:+--drop all -- "$$INPUT"}

demo-ladder: ## the same with three renditions in HLS, a target for their quality, and a report
	tools/install-ffmpeg.sh
	$(BUILD_DEMO)
	exec $(TARGET)/debug/transcode demo --dir target/demo-ladder --ladder 360p,240p,144p --crf 28 --preset veryfast \
	    --package hls --quality psnr=33 --no-compare --report target/demo-ladder/report.html $${INPUT:+--drop all -- "$$INPUT"}

demo-kubernetes: e2e-images ## transcode a film with the Helm chart on a test cluster while a node loses power; REGISTRY=… uses the current context of kubectl
	examples/transcode/kubernetes/demo.py $${REGISTRY:+--registry "$$REGISTRY"}

kube-test: e2e-images ## run the chart and the overlays on a real Kubernetes through upgrades, lost nodes and lost volumes; needs root and cgroup v1
	tests/kube/cluster check
	tools/install-venv.sh $(TARGET)/$(HOST)/tmp/moto tests/s3/requirements.txt
	tests/upgrade/build-commit.sh 2ca280bf $(TARGET)/upgrade --server
	KUBE_DNS_CACHE_S=30 tests/kube/test_cluster.py --released $(TARGET)/upgrade/2ca280bf-server --moto $(TARGET)/$(HOST)/tmp/moto/bin/moto_server

test: ## run every test: units, models, sockets, killed processes, simulated clusters, planted bugs; ALSO="lint deny" adds steps
	+failures=$$(mktemp)
	trap 'rm "$$failures"' EXIT
	$(RUN_STEPS) FAILURES=$$failures $(TEST_STEPS) $(patsubst e2e,$(E2E_STEPS),$(ALSO))
	if [ -s "$$failures" ]; then echo 'these steps failed; their output is above:' $$(< "$$failures") >&2; exit 1; fi

compat: compat-rust compat-programs ## check that all that version 0.1.0 offers still exists: Rust items, routes, methods, flags, settings, metrics, Python names

upgrade-test: test-build ## build version 0.1.0, and upgrade its clusters under load, roll back, activate, and run its clients; needs the git history
	tests/upgrade/run.py $(BIN)/quorate

deep-test: ## keep 1 GiB of jobs on nodes with 256 MiB, kill them and replace one; BINARIES=DIR uses existing programs
	$(if $(BINARIES),,$(CARGO) build --release -p quorate -p quorate-tests)
	$(or $(BINARIES),$(TARGET)/release)/chaos --pattern backlog

chaos: ## kill three processes 20 times under load, half of the time the leader; SEED=1
	$(CARGO) build --release -p quorate -p quorate-tests
	$(TARGET)/release/chaos --seed $(or $(SEED),1) --seconds 60 --kills 20

fuzz: ## pass changed inputs to each parser of outside bytes; SECONDS=10 for each of them
	$(CARGO) build -p quorate-tests --all-features --bin fuzz
	$(BIN)/fuzz --seconds $(or $(SECONDS),10)

soak: features package deny upgrade-test deep-test ## run everything with large counts for about three hours: 50,000 simulated clusters of each pattern, 200 faults on processes
	if tests/kube/cluster check; then $(MAKE) --no-print-directory kube-test; else echo 'not checked: the chart on a real Kubernetes' >&2; fi
	tools/install-ffmpeg.sh
	$(CARGO) build --release -p quorate -p quorate-tests
	$(CARGO) test --release --workspace --all-features --no-fail-fast
	$(CARGO) test --release --workspace --all-features --test films -- --ignored
	CARGO="$(CARGO)" tools/test-seaweedfs.sh
	$(MAKE) --no-print-directory demo-ladder
	examples/transcode/check-playback.py target/demo-ladder/film $(TARGET)/playback
	$(TARGET)/release/simulate --from 100000 --seeds 50000
	$(TARGET)/release/simulate --pattern election --from 100000 --seeds 50000
	$(TARGET)/release/simulate --pattern stores --from 100000 --seeds 50000
	$(TARGET)/release/chaos --seed 7 --seconds 900 --kills 100 --pauses 40 --partitions 60
	$(TARGET)/release/chaos --pattern pipeline --seed 7 --hundreds 100
	$(TARGET)/release/chaos --pattern election --seed 7 --faults 200
	$(MAKE) --no-print-directory fuzz SECONDS=60
	$(MAKE) --no-print-directory images
	$(TARGET)/release/e2e --only attacks

bench: ## measure the work queue, with the Rust client, with HTTP, with its leader killed, deep, steady and in a sweep, and elections
	$(CARGO) build --release
	$(TARGET)/release/quorate bench work-queue
	$(TARGET)/release/quorate bench work-queue --http
	$(TARGET)/release/quorate bench work-queue --kill-leader 10
	$(TARGET)/release/quorate bench work-queue --deep
	$(TARGET)/release/quorate bench work-queue --steady
	$(TARGET)/release/quorate bench work-queue --sharing
	$(TARGET)/release/quorate bench work-queue --pipeline
	$(TARGET)/release/quorate bench work-queue --sweep --plot $(TARGET)/sweep.svg
	$(TARGET)/release/quorate bench pipeline
	$(TARGET)/release/quorate bench election

profile: ## show the processor time of a job in each layer; needs perf and Python
	command -v perf > /dev/null || { echo 'perf is missing: apt-get install linux-perf' >&2; exit 69; }
	RUSTFLAGS='-C force-frame-pointers=yes' $(CARGO) build --release --target-dir $(TARGET)/profile -p quorate -p quorate-bench
	tools/profile-jobs.py $(TARGET)/profile/release/quorate-bench

bench-nats: ## compare the work queue with NATS JetStream; needs nats-server
	command -v nats-server > /dev/null || { echo 'nats-server is missing: apt-get install nats-server' >&2; exit 69; }
	$(CARGO) build --release -p quorate -p quorate-bench --features quorate-bench/peers
	$(TARGET)/release/quorate bench nats --rounds 3

bench-etcd: ## compare the failover with etcd; needs etcd-server
	command -v etcd > /dev/null || { echo 'etcd is missing: apt-get install etcd-server' >&2; exit 69; }
	$(CARGO) build --release -p quorate -p quorate-bench --features quorate-bench/peers
	$(TARGET)/release/quorate bench etcd --kills 10 --rounds 2

lint: ## check the format, run clippy, ruff and mypy with every warning as an error, and compile the features that ship
	$(CARGO) fmt --all --check
	$(CARGO) fmt --manifest-path tests/browser/Cargo.toml --check
	$(IDLE) $(CARGO) clippy --workspace --all-targets --all-features -- -D warnings
	$(IDLE) tools/check-shipped-features.sh
	$(IDLE) tools/lint-python.sh

features: ## compile each published crate with each combination of its features; needs Python
	tools/check-crates.py features

package: ## package the published crates, build them and their docs, and run the programs of the READMEs; needs Python
	tools/check-crates.py contents
	tools/check-crates.py readmes

deny: ## check the licenses, sources and known vulnerabilities of dependencies with cargo-deny, which is installed if it is missing
	tools/install-cargo-tool.sh cargo-deny $(TOOLS)/cargo-deny
	export PATH="$$PATH:$(TOOLS)/cargo-deny/bin"
	$(CARGO) deny check licenses bans sources
	$(CARGO) deny --manifest-path tests/browser/Cargo.toml check --allow license-not-encountered --allow license-exception-not-encountered licenses bans sources
	if $(CARGO) deny fetch db; then
	    $(CARGO) deny check advisories
	else
	    echo 'not checked: the list of known vulnerabilities cannot be fetched' >&2
	fi

clean: ## remove all build results and the files of the demo
	$(CARGO) clean
	rm -rf target/demo target/demo-ladder
