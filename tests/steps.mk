# The steps of `make check`, `make test` and `make test-full`. Each can run alone, as in `make test-python`.
# They run one after the other, so that no test with a real clock runs next to a compiler. Only LIGHT_STEPS run in pairs.
# A step exits with 116 if a program is missing, and with 117 if the kernel lacks a feature.

QUICK_CHECKS := check-format check-tidy check-workflows check-python
HEAVY_STEPS := test-rust-all test-cgroup test-batch test-ffmpeg test-images test-languages test-python check-rustdoc e2e-cluster
# Each of these mostly waits or uses one processor, and has ports and directories of its own. The long ones come first.
LIGHT_STEPS := test-pipelines test-move test-standby test-guides test-examples test-chart test-clients test-fuzz test-publish test-archives compat check-dependencies
ALL_STEPS := $(HEAVY_STEPS) $(LIGHT_STEPS)
E2E_STEPS := e2e-metrics e2e-start e2e-containers e2e-kubernetes
FULL_STEPS := test-long test-simulations test-chaos test-standby-long test-move-long test-outage test-pipelines-long test-batch-long test-ffmpeg-long test-guides-long test-images-long test-languages-long test-clients-long test-python-long test-publish-long test-leaves test-openapi test-dashboard $(E2E_STEPS)
STATIC_STEPS := test-build-all e2e-images $(QUICK_CHECKS) check-clippy check-shipped $(ALL_STEPS) $(FULL_STEPS) upgrade-examples upgrade-test kube-test demo-kubernetes
STEPS := setup test-build test-rust $(STATIC_STEPS)
.PHONY: $(STEPS)

$(STEPS): SHELL := tools/run-timed.sh
$(STEPS): .SHELLFLAGS = $@
# These steps share one build with all features. It is static, because an image contains only the binary.
ifneq ($(filter %-linux-gnu,$(HOST)),)
$(STATIC_STEPS): export RUSTFLAGS := -C target-feature=+crt-static --cfg tokio_unstable
endif
$(STATIC_STEPS): export CARGO_BUILD_TARGET := $(HOST)
# The same commit gets the same verdict. `make soak` explores other cases.
$(STEPS): export PROPTEST_RNG_SEED ?= 1

# libtest has no time limit. With this one for each of its programs, a test that hangs fails the step.
TEST_TIMEOUT ?= 60m
TEST := $(CARGO) test --locked --no-fail-fast --config 'target.$(HOST).runner="timeout --foreground --verbose $(TEST_TIMEOUT)"'
TEST_ALL := $(TEST) --workspace --all-features
# CI transcodes the first of these films with the ffmpeg of the host, and the others with the oldest and the newest one.
# `make test-full` transcodes all films with those two, and `make soak` repeats them with each codec and package.
FILM := the_test_film_keeps
VERSION_FILMS := the_picture_can_start_just_before a_last_frame_of_one_millisecond frames_that_share_a_time unusual_tags a_chunk_that_changes_after
CGROUP_TEST := a_daemon_cannot_outrun_its_end_in_a_control_group
AS_SKIPS := sed -n 's/\(.*\): test$$/--skip \1/p'
NEEDS_DOCKER := docker version > /dev/null 2>&1 || { echo 'no Docker engine is running' >&2; exit 116; }
NEEDS = for program in $1; do tools/find-program.sh $$program > /dev/null; done
USE = for program in $1; do found=$$(tools/find-program.sh $$program); [ "$$found" -ef "$$(command -v $$program)" ] || PATH=$${found%/*}:$$PATH; done
USE_FFMPEG := $(call USE,ffmpeg)
RUST_GUIDE := docs/guides/rust-service.md
# The examples of these pages are written like guides.
PAGES_LIKE_GUIDES := docs/local-runs.md docs/pipeline-cache.md docs/pipeline-results.md docs/resume.md
# The commit of 0.1.3.
RELEASE := e6c2114b
# The messages of Cargo about the shared build, which name its libraries.
ARTIFACTS := $(BIN)/artifacts.json
WITH_PACKAGE := tools/find-venv.sh $(TARGET)/python clients/python/tests/requirements.txt; PYTHONPATH=clients/python/src $(TARGET)/python/bin/python -B
NEEDS_FOR_GUIDES := $(call NEEDS,python3 unshare curl jq); $(call USE,ip); unshare --net true 2> /dev/null || unshare --map-root-user --net true || exit 117
TEST_BATCH := PYTHONPATH=tests/upgrade examples/transcode/tests/batch.py
VERSION := $(shell sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
TEST_START = $(call NEEDS,python3 setpriv docker-compose); $(call USE,node); PYTHONPATH=tests/upgrade tests/compose/start.py $(BIN) --compose "$$(tools/find-program.sh docker-compose)"
LACKS = { echo '$1 is missing; run make setup FULL=1' >&2; exit 116; }
NEEDS_CLUSTER := $(call NEEDS,kubelet catatonit conntrack)
# The scripts that build the images of the examples would install these programs.
NEEDS_EXAMPLES := $(call NEEDS,nginx minio); command -v ffmpeg > /dev/null || $(call LACKS,the ffmpeg of the system)
BUILD_TEST_IMAGES = FOR_TESTS=1 BINARIES=$(or $(BINARIES),$(BIN)) SBOM=$(BIN)/sbom OUT=$(abspath $(TARGET))/images CARGO="$(CARGO)" deploy/images/build

check-format:
	$(CARGO) fmt --all --check
	$(CARGO) fmt --manifest-path tests/browser/Cargo.toml --check
	rustfmt --edition 2024 --check tests/coverage/parser.rs

check-tidy:
	$(CARGO) test --locked --quiet -p quorate-tidy

check-workflows:
	tools/lint-workflows.sh

check-python:
	tools/lint-python.sh

check-clippy:
	$(CARGO) clippy --locked --workspace --all-targets --all-features -- -D warnings

check-shipped:
	tools/check-shipped-features.sh

check-rustdoc:
	tools/check-rustdoc.sh

check-dependencies:
	$(call NEEDS,cargo-deny)
	export PATH="$$PATH:$(TOOLS)/cargo-deny/bin"
	$(CARGO) deny check licenses bans sources
	$(CARGO) deny --manifest-path tests/browser/Cargo.toml check --allow license-not-encountered --allow license-exception-not-encountered licenses bans sources
	if $(CARGO) deny fetch db; then
	    $(CARGO) deny check advisories
	else
	    echo 'not checked: the list of known vulnerabilities cannot be fetched' >&2
	    [ '$(ADVISORIES)' != required ]
	fi

test-build:
	$(CARGO) test --locked --no-run

test-rust: test-build
	$(TEST)

test-build-all:
	$(if $(word 2,$(BIN)),echo 'these tests need a checkout and a target directory without spaces in their paths' >&2; exit 1)
	mkdir -p $(BIN)
	$(CARGO) build --locked --workspace --all-features --bins --tests --message-format json-render-diagnostics > $(ARTIFACTS)

# This includes each test that is ignored because it needs a program.
test-rust-all: test-build-all
	list() { $(TEST_ALL) --quiet "$$@" --list | $(AS_SKIPS); }
	long=$$(list --test benchmarks --test films -- --skip $(FILM) && list --tests -- ::soak_ $(CGROUP_TEST))
	status=0
	$(TEST_ALL) --tests -- --include-ignored --exact $$long || status=$$?
	$(TEST_ALL) --doc
	exit $$status

test-cgroup: test-build-all
	group=$$(awk '$$3 == "cgroup2" { print $$2; exit }' /proc/mounts)$$(sed -n 's/^0:://p' /proc/self/cgroup)
	[ -w "$$group/cgroup.procs" ] || { echo 'there is no writable cgroup v2' >&2; exit 117; }
	$(TEST_ALL) --quiet --test integration -- --ignored $(CGROUP_TEST)

test-long: test-build-all
	$(TEST_ALL) --test benchmarks -- --include-ignored

test-simulations: test-build-all
	$(BIN)/simulate --seeds 100
	$(BIN)/simulate --pattern election --seeds 300
	$(BIN)/simulate --pattern queue-in-store --seeds 40
	$(BIN)/simulate --pattern disks --seeds 200
	$(BIN)/simulate --pattern storms --seeds 200
	$(BIN)/simulate --pattern stores --seeds 250
	$(BIN)/simulate --pattern holders --seeds 120

test-chaos: test-build-all
	$(BIN)/chaos --seed 1 --seconds 45 --kills 8 --pauses 3 --partitions 4
	$(BIN)/chaos --pattern pipeline --seed 1 --hundreds 10
	$(BIN)/chaos --pattern election --seed 1 --faults 14
	$(call NEEDS,initdb)
	$(BIN)/chaos --pattern postgres --seed 1 --faults 8

test-fuzz: test-build-all
	$(BIN)/fuzz --seconds 0

test-standby: test-build-all
	$(call NEEDS,python3)
	PYTHONPATH=tests/upgrade tests/sites/standby.py $(BIN)/quorate --one-way

test-outage: test-build-all
	$(call NEEDS,python3)
	tests/upgrade/outage.py $(BIN)/quorate --jobs 60000 --memory 256

test-standby-long: test-build-all
	$(call NEEDS,python3)
	export PYTHONPATH=tests/upgrade
	tests/sites/standby.py $(BIN)/quorate --seconds 10 --lags 0 20
	tests/sites/standby.py $(BIN)/quorate --pattern leader-election --empty --lags 5

test-move test-move-long: test-build-all
	$(call NEEDS,python3 initdb)
	PYTHONPATH=tests/upgrade tests/sites/moves.py $(BIN)/quorate $(if $(filter %-long,$@),--long)

test-pipelines: test-build-all
	$(call NEEDS,python3)
	export PYTHONPATH=tests/upgrade
	tests/pipelines/counts.py $(BIN)/quorate
	tests/pipelines/sequences.py $(BIN)/quorate

test-pipelines-long: test-build-all
	$(call NEEDS,python3)
	export PYTHONPATH=tests/upgrade
	tests/pipelines/counts.py $(BIN)/quorate --films 200
	tests/pipelines/sequences.py $(BIN)/quorate --seed 100 --seeds 5 --steps 20
	tests/pipelines/counts.py $(BIN)/quorate --modes bucket --films 10
	tests/pipelines/sequences.py $(BIN)/quorate --modes bucket --seed 200 --steps 20

test-batch test-batch-long: test-build-all
	$(call NEEDS,python3 exiftool)
	$(USE_FFMPEG)
	$(TEST_BATCH) $(BIN)/transcode $(if $(filter %-long,$@),--quorate $(BIN)/quorate --full)

test-ffmpeg test-ffmpeg-long: test-build-all
	$(call NEEDS,python3 exiftool)
	for version in oldest newest; do
	    export TEST_FFMPEG=$(TOOLS)/ffmpeg-$$version/bin/ffmpeg
	    [ -x "$$TEST_FFMPEG" ] || { echo "the $$version ffmpeg is missing; run make setup" >&2; exit 116; }
	    "$$TEST_FFMPEG" -version | sed -n 1p
	    $(TEST_ALL) --quiet --test films -- --include-ignored $(if $(filter %-long,$@),--skip each_codec_and_package,$(VERSION_FILMS))
	    $(TEST_BATCH) $(BIN)/transcode --ffmpeg "$$TEST_FFMPEG" $(if $(filter %-long,$@),--full,--only phone_clip)
	done

test-guides: test-build-all
	$(NEEDS_FOR_GUIDES)
	$(call USE,ffmpeg node)
	python3 -B tests/guides/test_follow.py --quiet
	tests/guides/follow.py $(BIN) $(filter-out $(RUST_GUIDE),$(wildcard docs/guides/*.md)) $(PAGES_LIKE_GUIDES)

# The guide to Rust builds a new project against the last commit.
test-guides-long: test-build-all
	$(NEEDS_FOR_GUIDES)
	tests/guides/follow.py $(BIN) $(RUST_GUIDE)

test-examples: test-build-all
	$(NEEDS_FOR_GUIDES)
	$(call USE,helm)
	export PROGRAMS=$(BIN) ARTIFACTS=$(ARTIFACTS)
	$(WITH_PACKAGE) tests/guides/test_examples.py --quiet
	$(WITH_PACKAGE) tests/guides/examples.py $(BIN) $(ARTIFACTS)

# The guides and examples of the release, with today's programs, package, chart and crates. Its own tests run most of them.
upgrade-examples: test-build-all
	git cat-file -e '$(RELEASE)^{commit}' || { echo 'this clone lacks the history; run: git fetch --unshallow' >&2; exit 116; }
	$(NEEDS_FOR_GUIDES)
	$(call USE,ffmpeg node go helm)
	old=$$(mktemp -d)
	trap 'rm -rf "$$old"' EXIT
	git archive $(RELEASE) | tar --extract --directory "$$old"
	tests/compat/intended.py "$$old"
	$(WITH_PACKAGE) tests/guides/examples.py $(BIN) $(ARTIFACTS) --source "$$old"
	tests/guides/follow.py $(BIN) $$(ls "$$old"/docs/guides/*.md | grep -vF $(RUST_GUIDE)) $(addprefix "$$old"/,$(PAGES_LIKE_GUIDES))
	DOCS_SOURCE=$$old $(TEST_ALL) --quiet --test cli -- pipeline::docs
	PYTHONPATH=$$old/tests/upgrade "$$old/tests/languages/test_examples.py" $(BIN)/quorate node go
	TESTS=$$old/clients/python/tests tools/check-python-package.sh $(BIN)/quorate $(TARGET)/python \
	    test_docs test_plain_http test_fastapi test_pytest_plugin.PluginTest.test_the_examples_of_the_documentation \
	    test_django.WorkerTest.test_the_documentation_in_a_new_project \
	    test_fanout.FanOutTest.test_the_example_of_the_documentation test_opentelemetry.TracingTest.test_the_example_of_the_documentation

# ENGINE=podman runs the same tests with Podman.
test-images test-images-long: test-build-all
	$(if $(ENGINE),,$(NEEDS_DOCKER))
	PYTHONPATH=tests/upgrade tests/pipelines/containers.py $(BIN)/quorate $(if $(ENGINE),--engine $(ENGINE)) $(if $(filter %-long,$@),--long)

test-languages test-languages-long: test-build-all
	$(call NEEDS,python3)
	$(call USE,node go)
	export PYTHONPATH=tests/upgrade
	tests/languages/test_endpoint.py $(BIN)/quorate
	tests/languages/test_examples.py $(BIN)/quorate node $(if $(filter %-long,$@),go)
	cd examples/go
	test -z "$$(gofmt -l .)"
	go vet ./...

test-clients: test-build-all
	$(call NEEDS,python3)
	QUORATE=$(BIN)/quorate python3 -B -m unittest discover --quiet --start-directory tests/clients

test-clients-long: test-build-all
	tools/check-clients.sh $(BIN)/quorate

test-python test-python-long: test-build-all
	FULL=$(if $(filter %-long,$@),1) tools/check-python-package.sh $(BIN)/quorate $(abspath $(TARGET))/python

test-leaves: test-build-all
	tools/check-leaves.sh $(BIN)/quorate

test-openapi: test-build-all
	tools/check-openapi.sh $(BIN)/quorate $(abspath $(TARGET))/schemathesis

test-dashboard: test-build-all
	tools/check-dashboard.sh $(BIN)/quorate

test-chart:
	helm=$$(tools/find-program.sh helm)
	PATH=$${helm%/*}:$$PATH
	deploy/helm/render-bases.sh --check
	python3 tests/kube/test_chart.py

test-publish test-publish-long:
	$(call NEEDS,python3 openssl)
	python3 -B deploy/dist/tests/test_publish.py $(if $(filter %-long,$@),UploadTest,QuickTest)

test-archives:
	$(call NEEDS,python3)
	tools/check-crates.py choices
	tools/check-crates.py archives

# Without the syncs, the writing of the images would stall the syncs of the nodes.
e2e-cluster: test-build-all
	$(NEEDS_DOCKER)
	$(BUILD_TEST_IMAGES) work-queue
	sync
	$(BIN)/e2e --only faults
	$(TEST_START) --short quorate/work-queue:$(VERSION)

e2e-start: test-build-all
	$(NEEDS_DOCKER)
	$(TEST_START)

e2e-images: test-build-all
	$(NEEDS_DOCKER)
	$(NEEDS_EXAMPLES)
	$(BUILD_TEST_IMAGES)
	deploy/worker/build-image.sh
	deploy/compose/election/build-image.sh
	deploy/compose/nginx/build-image.sh
	deploy/compose/pipeline/build-image.sh
	TRANSCODE=$(BIN)/transcode deploy/compose/transcode/build-image.sh
	SEARCH=$(BIN)/search deploy/compose/search/build-image.sh
	sync

e2e-containers: e2e-images
	$(call NEEDS,docker-compose)
	$(BIN)/e2e

e2e-kubernetes: e2e-images
	tests/kube/cluster check || exit 117
	$(NEEDS_CLUSTER)
	tests/kube/test_cluster.py --short

e2e-metrics: e2e-images
	tools/check-metrics.sh $(BIN)/quorate $(TARGET)/observability
