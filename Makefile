# The tasks of this repository. `make` lists them.
#
# They need the stable Rust toolchain, gcc and make, and run unattended.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.ONESHELL:

CARGO ?= cargo
TARGET := $(or $(CARGO_TARGET_DIR),target)
HOST := $(shell rustc -vV 2> /dev/null | sed -n 's/^host: //p')
BIN := $(abspath $(TARGET))/$(HOST)/debug
# Programs that the tests need, and that this host lacks.
TOOLS := $(abspath $(TARGET))/tools
# The film of `make demo`, and the directory of `make test-films`. The shell reads them, so that their names can contain any character.
override INPUT := $(value INPUT)
export INPUT
override FILMS := $(value FILMS)
export FILMS
# The demo is built once, so it skips the extra work that makes a second build faster.
BUILD_DEMO = CARGO_INCREMENTAL=0 $(CARGO) build --locked --target-dir "$(TARGET)" --no-default-features -p transcode
RUN_STEPS = MAKE=$(MAKE) tools/run-steps.sh

.PHONY: help compilers setup check test-full build dist dist-profile dist-sign dist-test dist-scan publish portability test-crates images docs e2e demo demo-ladder test test-films compat upgrade-test deep-test chaos fuzz fuzz-coverage limits soak bench profile bench-rabbitmq bench-nats bench-etcd bench-python bench-snakemake bench-containers bench-move bench-postgres lint features package install-test deny clean

include tests/steps.mk tests/soak.mk

help: ## list the targets
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z0-9-]+):.*## /\1|/' | awk -F'|' '{ printf "make %-16s %s\n", $$1, $$2 }'

build check demo demo-ladder test test-films test-full: compilers
compilers:
	@command -v $(firstword $(CARGO)) > /dev/null || { echo 'Rust is missing; install it from https://rustup.rs' >&2; exit 1; }
	@command -v $(firstword $(CC)) > /dev/null || { echo 'a C compiler is missing; install gcc or clang' >&2; exit 1; }

build: ## build the crates and the quorate binary, optimized
	$(CARGO) build --release

dist: ## build a release for Linux on x86-64 and arm64 in target/dist: archives, wheels, images, chart; COSIGN_KEY=FILE signs it
	deploy/dist/build

dist-profile: ## record the profile with which `make dist` optimizes the programs for x86-64
	deploy/dist/profile

dist-sign: ## sign what `make dist` has built with COSIGN_KEY
	deploy/dist/sign

dist-test: ## install and run what `make dist` has built, the Arm programs under emulation; needs docker
	python3 deploy/dist/test_dist.py

dist-scan: ## check the images of `make dist` for known vulnerabilities
	deploy/dist/scan

publish: ## upload what `make dist` has built, the permanent parts last; PART=images, chart, visibility, files, wheels or crates uploads one
	deploy/dist/publish "$$PART"

portability: ## compile the crates and the command line for macOS, and the clients for Windows
	tools/check-portability.sh

# The make of macOS runs each line in a shell of its own.
test-crates: ## run the unit tests of the crates, which is what macOS and Windows can do
	$(CARGO) test --locked --lib -p quorate-core -p quorate-leader-election -p quorate-work-queue -p quorate-scatter-gather $(if $(filter %-msvc,$(HOST)),,-p quorate-runner --all-features)

images: ## build the container images and their bills of materials; needs docker
	OUT=$(abspath $(TARGET))/images CARGO="$(CARGO)" deploy/images/build

docs: ## build the manual as a site with search in target/docs/site, and check its links; needs Python and micromamba
	programs=$$(tools/install-conda.sh mdbook mdbook=0.5.2)
	tools/build-docs.py "$$programs/mdbook" "$(TARGET)/docs"

e2e: ## test real containers on the Docker engine of this host: faults, restarts, full disks, unauthorized peers, Compose files; and metrics with Prometheus
	@$(RUN_STEPS) $(E2E_STEPS)

demo: ## transcode a film with three queue nodes and three workers while some are killed; INPUT=film.mp4 uses your own; STORE=postgres keeps the log in PostgreSQL
	$(if $(filter-out postgres,$(STORE)),$(error STORE must be postgres or empty))
	PATH=$$(tools/install-ffmpeg.sh):$$PATH
	$(if $(STORE),tools/install-postgres.sh > /dev/null)
	$(BUILD_DEMO)$(if $(STORE), --features postgres)
	exec $(if $(STORE),tools/with-postgres.sh )"$(TARGET)/debug/transcode" demo --dir target/demo $(if $(STORE),--store {} )$${INPUT:+--drop all -- "$$INPUT"}

demo-ladder: ## the same with three renditions in HLS, a target for their quality, and a report
	PATH=$$(tools/install-ffmpeg.sh):$$PATH
	$(BUILD_DEMO)
	exec "$(TARGET)/debug/transcode" demo --dir target/demo-ladder --ladder 360p,240p,144p --crf 28 --preset veryfast \
	    --package hls --quality psnr=33 --no-compare --report target/demo-ladder/report.html $${INPUT:+--drop all -- "$$INPUT"}

# Unlike a test, a demo installs what it lacks.
demo-kubernetes: NEEDS_EXAMPLES :=
demo-kubernetes: e2e-images ## transcode a film with the Helm chart on a test cluster while a node loses power, and then a folder; REGISTRY=… uses the current context of kubectl
	[ -n "$${REGISTRY:-}" ] || { tests/kube/cluster check && tests/kube/cluster install; }
	examples/transcode/kubernetes/demo.py $${REGISTRY:+--registry "$$REGISTRY"}

kube-test: e2e-images ## run the chart and the overlays on a real Kubernetes through upgrades, lost nodes and lost volumes; needs root, cgroup v1 and `make setup FULL=1`
	tests/kube/cluster check
	$(NEEDS_CLUSTER)
	$(call NEEDS,initdb)
	tools/find-venv.sh $(TARGET)/moto tests/s3/requirements.txt
	tests/upgrade/build-commit.sh $(RELEASE) $(TARGET)/upgrade
	KUBE_DNS_CACHE_S=30 tests/kube/test_cluster.py --quorate $(BIN)/quorate --previous $(TARGET)/upgrade/$(RELEASE) \
	    --moto $(TARGET)/moto/bin/moto_server

setup: ## install the servers and tools that `make test ALL=1` needs; FULL=1 adds those of `make test-full`
	tools/setup.sh $(if $(filter-out 0,$(FULL)),full)

check: ## check the format, the docs, the lints and the types, the cheapest first; installs its linters
	@$(RUN_STEPS) $(QUICK_CHECKS)
	$(RUN_STEPS) check-clippy check-shipped

lint: check

test: ## run the tests that need only Rust: units, models, sockets, killed processes, simulations; ALL=1 adds all features and real servers, and ALSO="lint deny" further targets
	@trap 'echo "The other tests: $(if $(filter-out 0,$(ALL)),,make setup && make test ALL=1; )make test-full"' EXIT
	$(RUN_STEPS) $(if $(filter-out 0,$(ALL)),$(HEAVY_STEPS) --in-pairs $(LIGHT_STEPS),test-rust)
	$(if $(ALSO),$(MAKE) --no-print-directory $(ALSO))

test-full: ## run what `make test ALL=1` leaves out: more seeds and faults, the benchmarks, a browser, all containers, Kubernetes
	@tools/setup.sh full || true
	$(RUN_STEPS) $(FULL_STEPS)

test-films: ## convert a directory of real films, and count the successes; FILMS=DIR; FFMPEG=oldest or newest selects a version of `make setup`; OPTIONS go to `transcode run`
	@[ -d "$$FILMS" ] || { echo 'name a directory of films: make test-films FILMS=DIR' >&2; exit 2; }
	ffmpeg=$(if $(FFMPEG),"$(TOOLS)/ffmpeg-$(FFMPEG)/bin",$$(tools/install-ffmpeg.sh))
	[ -x "$$ffmpeg/ffmpeg" ] || { echo 'FFMPEG must be oldest or newest, which make setup installs' >&2; exit 116; }
	tools/find-program.sh exiftool > /dev/null 2>&1 || tools/install-conda.sh exiftool exiftool=13.54 > /dev/null
	$(if $(BINARIES),,$(BUILD_DEMO))
	PATH=$$ffmpeg:$$PATH examples/transcode/tests/library.py "$(or $(BINARIES),$(TARGET)/debug)/transcode" "$$FILMS" $(OPTIONS)

compat: test-build-all ## check that the OpenAPI documents and the .proto files break no client of 0.1.3
	$(call USE,python3 buf)
	python3 -B -m unittest discover --quiet --start-directory tests/compat
	tests/compat/check.py $(BIN)/quorate

upgrade-test: upgrade-examples ## run the guides and examples of 0.1.3; build it, upgrade its clusters under load, roll back, activate, and run its clients; needs the git history
	$(call NEEDS,python3 initdb)
	tests/upgrade/run.py $(BIN)/quorate

deep-test: ## keep 1 GiB of jobs on nodes with 256 MiB, kill them and replace one; BINARIES=DIR uses existing programs
	$(if $(BINARIES),,$(CARGO) build --release -p quorate -p quorate-processes)
	$(or $(BINARIES),$(TARGET)/release)/chaos --pattern backlog

chaos: ## kill three processes 20 times under load, half of the time the leader; SEED=1
	$(CARGO) build --release -p quorate -p quorate-processes
	$(TARGET)/release/chaos --seed $(or $(SEED),1) --seconds 60 --kills 20

fuzz: test-build-all ## pass changed inputs to each parser of outside bytes; SECONDS=10 for each of them
	$(BIN)/fuzz --seconds $(or $(SECONDS),10)

fuzz-coverage: ## the same under cargo-fuzz, which follows the coverage; SECONDS=120 for each parser, TARGETS="a b" selects some
	tools/install-cargo-tool.sh cargo-fuzz $(TOOLS)/cargo-fuzz
	tests/coverage/run $(or $(SECONDS),120) $(TARGETS)

limits: ## measure time and memory at ten times the usual sizes, and exceed the limits of requests; BINARIES=DIR uses an existing program
	$(if $(BINARIES),,$(CARGO) build --release -p quorate)
	export PYTHONPATH=tests/upgrade
	tests/limits/growth.py $(or $(BINARIES),$(TARGET)/release)/quorate
	tests/limits/refusals.py $(or $(BINARIES),$(TARGET)/release)/quorate

bench: ## measure the work queue, with the Rust client, with HTTP, with an endpoint as its worker, with its leader killed, deep, steady and in a sweep, and elections
	$(CARGO) build --release
	$(TARGET)/release/quorate bench work-queue
	$(TARGET)/release/quorate bench work-queue --http
	$(TARGET)/release/quorate bench work-queue --http --batch
	$(TARGET)/release/quorate bench work-queue --endpoint
	$(TARGET)/release/quorate bench work-queue --kill-leader 10
	$(TARGET)/release/quorate bench work-queue --deep
	$(TARGET)/release/quorate bench work-queue --steady
	$(TARGET)/release/quorate bench work-queue --sharing
	$(TARGET)/release/quorate bench work-queue --pipeline
	$(TARGET)/release/quorate bench work-queue --tasks
	$(TARGET)/release/quorate bench work-queue --sweep --plot $(TARGET)/sweep.svg
	$(TARGET)/release/quorate bench pipeline
	$(TARGET)/release/quorate bench election

profile: ## show the CPU time of a job in each layer; needs perf and Python
	command -v perf > /dev/null || { echo 'perf is missing: apt-get install linux-perf' >&2; exit 69; }
	RUSTFLAGS='-C force-frame-pointers=yes' $(CARGO) build --release --target-dir $(TARGET)/profile -p quorate -p quorate-bench
	tools/profile-jobs.py $(TARGET)/profile/release/quorate-bench

bench-rabbitmq: ## compare the work queue with a quorum queue of RabbitMQ, for three sizes of jobs; needs micromamba
	programs=$$(tools/install-conda.sh rabbitmq rabbitmq-server=4.2)
	$(CARGO) build --release -p quorate -p quorate-bench --features quorate-bench/rabbitmq
	for load in '256 --jobs 100000' '8192 --jobs 50000' '65536 --jobs 10000'; do
	    echo "--payload $$load"
	    PATH=$$programs:$$PATH $(TARGET)/release/quorate bench rabbitmq --rounds 3 --singles 200 --payload $$load
	done

bench-nats: ## compare the work queue with NATS JetStream, single and batched; needs nats-server 2.10, or Debian
	server=$$(tools/install-nats.sh)
	$(CARGO) build --release -p quorate -p quorate-bench --features quorate-bench/peers
	$(TARGET)/release/quorate bench nats --nats-server "$$server" --rounds 3 --seconds 2 --singles 200

bench-etcd: ## compare the failover with etcd; needs etcd-server
	command -v etcd > /dev/null || { echo 'etcd is missing: apt-get install etcd-server' >&2; exit 69; }
	$(CARGO) build --release -p quorate -p quorate-bench --features quorate-bench/peers
	$(TARGET)/release/quorate bench etcd --kills 10 --rounds 2

bench-python: ## compare the Python package with Celery, Dramatiq and BullMQ; needs redis-server and micromamba; BINARIES=DIR uses an existing program
	command -v redis-server > /dev/null || { echo 'redis-server is missing: apt-get install redis-server' >&2; exit 69; }
	valkey=$$(tools/install-conda.sh valkey valkey-server=9.1)/valkey-server
	$(if $(BINARIES),,$(CARGO) build --release -p quorate)
	tools/install-venv.sh $(TARGET)/bench-python clients/python/bench/requirements.txt
	PYTHONPATH=$(CURDIR)/clients/python/src $(TARGET)/bench-python/bin/python clients/python/bench/compare.py \
	    $(or $(BINARIES),$(TARGET)/release)/quorate --valkey "$$valkey" --dir $(TARGET)

bench-snakemake: ## compare a pipeline run without changes over 2,000 files with Snakemake; BINARIES=DIR uses an existing program
	$(if $(BINARIES),,$(CARGO) build --release -p quorate)
	tools/install-venv.sh $(TARGET)/bench-snakemake tests/pipelines/requirements.txt
	PYTHONPATH=tests/upgrade tests/pipelines/bench.py $(or $(BINARIES),$(TARGET)/release)/quorate \
	    $(TARGET)/bench-snakemake/bin/snakemake --dir $(TARGET)

bench-containers: ## compare a local run in an image with xargs and docker run; BINARIES=DIR uses an existing program
	$(if $(BINARIES),,$(CARGO) build --release -p quorate)
	PYTHONPATH=tests/upgrade tests/pipelines/bench_containers.py $(or $(BINARIES),$(TARGET)/release)/quorate --dir $(TARGET)

bench-move: ## compare the move of a queue with enqueuing its jobs; BINARIES=DIR uses an existing program
	$(if $(BINARIES),,$(CARGO) build --release -p quorate)
	PYTHONPATH=tests/upgrade tests/sites/bench_move.py $(or $(BINARIES),$(TARGET)/release)/quorate --dir $(TARGET)

bench-postgres: ## compare the work queue on a private PostgreSQL with a job table, and kill its owner; BINARIES=DIR uses existing programs
	$(if $(BINARIES),,$(CARGO) build --release -p quorate -p quorate-bench)
	tools/install-postgres.sh > /dev/null
	exec tools/with-postgres.sh $(or $(BINARIES),$(TARGET)/release)/quorate bench postgres --store {} --aims

features: ## compile each published crate with each of its features and each pair; needs Python
	tools/check-crates.py features

package: ## package the published crates, build them and their docs, and run the programs of the READMEs; needs Python
	tools/check-crates.py contents
	tools/check-crates.py readmes

install-test: ## install the transcoder of the last commit from a git URL, and transcode a folder with it; needs Python and ffmpeg
	$(call NEEDS,python3)
	$(USE_FFMPEG)
	root=$$(mktemp -d)
	trap 'rm -rf "$$root"' EXIT
	(cd "$$root" && $(CARGO) install --locked --git "file://$(CURDIR)" transcode --root "$$root" --target-dir "$(abspath $(TARGET))/install")
	$(TEST_BATCH) "$$root/bin/transcode" --only folder

deny: ## check the licenses, sources and known vulnerabilities of dependencies with cargo-deny, which is installed if it is missing
	tools/install-cargo-tool.sh cargo-deny $(TOOLS)/cargo-deny
	$(MAKE) --no-print-directory check-dependencies

clean: ## remove all build results and the files of the demo
	$(CARGO) clean
	rm -rf target/demo target/demo-ladder
