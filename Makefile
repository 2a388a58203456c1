# Entry points for developers and CI. `make help` lists the targets.

# Build outside the checkout, so that all checkouts share one slow RocksDB build.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/cairn/target

# `cairn --version` and `cairn status` show this commit.
export CAIRN_COMMIT ?= $(shell git --git-dir=.git rev-parse --short=7 HEAD 2>/dev/null)

# The wrapper builds RocksDB once and makes cargo link that shared copy.
CARGO := .setup/rocksdb cargo

# Always build the whole workspace: a single package would enable different features and force a rebuild.
# --locked keeps cargo from changing Cargo.lock.
WORKSPACE := --workspace --locked
# Packages and benchmarks get the optimizations that take longest to compile.
DIST := --profile dist $(WORKSPACE) --features cairn-fs/jemalloc
PROGRAMS := $(CARGO_TARGET_DIR)/dist
PREFIX ?= /usr/local
PREVIOUS_RELEASE := 496ca946
OTHER_PROGRAM := $(if $(CAIRN),CAIRN_PROGRAM=$(abspath $(CAIRN)))

# The processors that `build`, `install`, `dist`, `deb` and `image` are for: amd64, arm64 or both. Only the command
# line sets ARCH, because other tools export that variable with other names.
NATIVE_ARCH := $(shell .setup/architecture)
ARCH := $(NATIVE_ARCH)
ifneq ($(if $(strip $(ARCH)),$(filter-out amd64 arm64 $(NATIVE_ARCH),$(ARCH)),empty),)
$(error ARCH is '$(ARCH)'; set it to amd64, arm64 or 'amd64 arm64')
endif
ifeq ($(and $(CAIRN),$(origin ARCH)),command line)
arch_of = $(or $(shell .setup/architecture "$1"),$(error cannot read $1))
CAIRN_ARCH := $(sort $(foreach program,$(CAIRN),$(call arch_of,$(program))))
ifneq ($(CAIRN_ARCH),$(sort $(ARCH)))
$(error ARCH is '$(ARCH)', but CAIRN is for '$(CAIRN_ARCH)'; name one binary for each processor, or omit ARCH)
endif
endif
program_for = $(CARGO_TARGET_DIR)$(if $(filter $(NATIVE_ARCH),$1),,/aarch64-unknown-linux-gnu)/$2/cairn
PROGRAMS_TO_PACKAGE := $(foreach program,$(or $(CAIRN),$(foreach arch,$(ARCH),$(call program_for,$(arch),dist))),"$(program)")

# The demo, tests and lints use a profile that compiles quickly (see Cargo.toml).
QUICK := $(WORKSPACE) --profile quick --no-default-features --features cairn-node/failpoints,cairn-fs/s3
QUICK_CARGO := RUSTC_WRAPPER=$${RUSTC_WRAPPER:-$(CURDIR)/tests/rustc} $(CARGO)

# End-to-end tests also wait for heartbeats and elections, so more run than there are CPUs. Still more would only keep
# more idle daemons alive, which need CPU time too.
export NEXTEST_TEST_THREADS ?= $(shell echo $$((2 * $$(nproc) + 2)))
NEXTEST := .setup/rocksdb tests/run
NEXTEST_QUICK := $(subst --profile,--cargo-profile,$(QUICK))
DOC_TESTS := $(QUICK_CARGO) test $(QUICK) --doc --quiet

.DEFAULT_GOAL := help
.PHONY: help setup setup-build setup-package setup-load setup-release setup-systemd setup-full build install dist deb image quick-build bench-build demo test-build test test-rest test-extended test-all test-arm compat sim soak differential model recovery fuzz lint-browser verify release-check bench bench-peers bench-files bench-trees bench-amplification bench-pools bench-kv bench-keys bench-history bench-repair bench-scale bench-s3 figures fmt fix

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-19s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: ## install missing build and test dependencies (Debian, Ubuntu)
	@.setup/install test

setup-build setup-package setup-load setup-release setup-systemd setup-full:
	@.setup/install $(@:setup-%=%)

build: setup-build ## build the optimized `cairn` binary; ARCH=arm64 cross-builds it
	for arch in $(ARCH); do .setup/cross $$arch $(CARGO) build --release $(WORKSPACE) --bin cairn || exit; done

install: ## install the binary from `make build`, the manual, man pages, completions and systemd units: PREFIX=/usr/local, DESTDIR
	@PREFIX="$(PREFIX)" DESTDIR="$(DESTDIR)" .package/install $(call program_for,$(ARCH),release)

dist: setup-build ## build the fastest `cairn` binary, for packages and benchmarks, in ~/.cache/cairn/target/dist; ARCH=arm64 cross-builds it
	for arch in $(ARCH); do .setup/cross $$arch $(CARGO) build $(DIST) --bin cairn || exit; done

deb: setup-package $(if $(CAIRN),,dist) ## build a Debian package in ~/.cache/cairn/target/debian; ARCH=arm64 cross-builds it; CAIRN=FILE packages that binary
	@for program in $(PROGRAMS_TO_PACKAGE); do .package/deb "$$program" "$(CARGO_TARGET_DIR)/debian" || exit; done

image: setup-package $(if $(CAIRN),,dist) ## build an OCI image in ~/.cache/cairn/target/image; ARCH=arm64 cross-builds it, and ARCH='amd64 arm64' an index of both; CAIRN=FILE packages that binary
	@.package/image $(PROGRAMS_TO_PACKAGE) "$(CARGO_TARGET_DIR)/image"

quick-build: setup-build ## build `cairn` in the quick profile, in ~/.cache/cairn/target/quick
	$(QUICK_CARGO) build $(QUICK) --bin cairn

bench-build: setup-load ## build `cairn-bench`; its --help lists the benchmarks
	$(CARGO) build $(DIST) --bin cairn --bin cairn-bench

# The demo's program is complete, but the three crates that take longest to optimize are left unoptimized.
DEMO_UNOPTIMIZED := cairn-master cairn-mount cairn-s3
demo: setup-build ## start a local cluster, copy a file in and out, kill two nodes and read it again
	$(QUICK_CARGO) build $(QUICK) $(DEMO_UNOPTIMIZED:%=--config profile.quick.package.%.opt-level=0) --bin cairn
	@.demo/run $(CARGO_TARGET_DIR)/quick/cairn

test-build: setup
	$(QUICK_CARGO) build $(QUICK) --bin cairn --bin cairn-cpu-time

test: test-build ## run the unit tests and one test of each feature, or any subset: TESTS='--test cluster dead_nodes'; CAIRN_NO_FUSE=1 skips tests that mount
	$(NEXTEST) default $(NEXTEST_QUICK) $(if $(TESTS),--ignore-default-filter $(TESTS))

test-rest: test-build ## run the other tests of CI: the examples in the API documentation, and the remaining end-to-end tests
	$(DOC_TESTS)
	$(NEXTEST) rest $(NEXTEST_QUICK) --ignore-default-filter -E 'not default()'

test-extended: test-build setup-full ## run the tests that extend those of CI, at the same size, or the subset TESTS
	$(NEXTEST) extended $(NEXTEST_QUICK) --run-ignored only $(TESTS)

test-all: test-build setup-full ## run all tests at full size, or the subset TESTS; needs 65 GiB of disk
	$(if $(TESTS),,$(DOC_TESTS))
	CAIRN_FULL=1 CAIRN_SEEDS=200 $(NEXTEST) full $(NEXTEST_QUICK) --run-ignored all $(TESTS)

test-arm: setup ## run the unit tests for ARM in an emulator, or those whose names contain TESTS
	.setup/cross arm64 env $(QUICK_CARGO) test $(QUICK) --lib --no-fail-fast -- $(TESTS) \
		$$(sed -n 's/^[^#]/--skip &/p' tests/release/not-emulated.txt)

compat: test-build ## upgrade loaded clusters from the previous release; CAIRN_OTHER=FILE saves building it
	other=$(or $(abspath $(CAIRN_OTHER)),$$(.setup/rocksdb tests/compat/run binary $(PREVIOUS_RELEASE))) && \
	CAIRN_OTHER=$$other $(NEXTEST) full $(NEXTEST_QUICK) --run-ignored all --test cluster upgrade_and_downgrade

sim: setup-build ## run masters in simulated time under seeded faults: SEEDS=1000, or SEEDS=17..18 for one seed
	CAIRN_SEEDS=$(or $(SEEDS),1000) $(CARGO) test $(QUICK) --test simulation -- --nocapture

soak: setup-load ## run the soak test on three simulated hosts: MINUTES=6 SEED=1; CAIRN=FILE tests another binary
	$(CARGO) build $(QUICK) --bin cairn --bin cairn-soak
	$(OTHER_PROGRAM) $(CARGO_TARGET_DIR)/quick/cairn-soak --minutes $(or $(MINUTES),6) --seed $(or $(SEED),1) $(SOAK)

differential: setup quick-build ## compare two mounts with a local directory under random shell commands: SEEDS=200, or SEEDS=17..18; CAIRN=FILE tests another binary
	$(OTHER_PROGRAM) CAIRN_DIFFERENTIAL_SEEDS=$(or $(SEEDS),200) $(CARGO) test $(QUICK) --test cluster mount::differential

model: setup quick-build ## compare all features that change data with one model: SEEDS=50, or SEEDS=17..18; CAIRN=FILE tests another binary
	$(OTHER_PROGRAM) CAIRN_MODEL_SEEDS=$(or $(SEEDS),50) $(CARGO) test $(QUICK) --test cluster model::cluster_agrees -- --nocapture

recovery: setup-load quick-build ## test restores of the masters after seeded workloads: SEEDS=50, or SEEDS=17..18 for one seed
	CAIRN_RECOVERY_SEEDS=$(or $(SEEDS),50) $(CARGO) test $(QUICK) --test cluster master_restore::seeded -- --include-ignored --nocapture

fuzz: setup-build ## fuzz the parsers with libFuzzer, one minute each: SECONDS=60 TARGETS='journal key_pattern'; OPT_LEVEL=2 optimizes them
	.setup/rocksdb tests/fuzz/run $(or $(SECONDS),60) $(TARGETS)

lint-browser: setup ## lint and type-check the browser code of the console and the status page
	cd fs && ../.setup/browser-tools/run biome lint --error-on-warnings
	.setup/browser-tools/run tsc --project fs

verify: setup lint-browser ## run the CI checks: formatting, lints, documentation, the list of public items, the library-only build, the tests, and that no test of a promise was skipped
	cargo fmt --all --check
	$(CARGO) clippy $(QUICK) --all-targets -- --deny warnings
	RUSTDOCFLAGS="--deny warnings" $(CARGO) doc $(QUICK) --no-deps --document-private-items
	.ci/library
	$(MAKE) test
	$(MAKE) test-rest
	tests/promises tests/DESIGN.md target/nextest/default/junit.xml target/nextest/rest/junit.xml

release-check: ## run the checks that are too slow for CI (hours; needs root): PARTS='deb image containers systemd arm test-arm test-extended test-all compat sim model differential recovery soak fuzz cargo-install'
	@tests/release/check $(PARTS)

# Runs a plan of tests/bench/compare/plans.py, and prints its tables.
COMPARE = python3 -B tests/bench/figures $(PROGRAMS) $(if $(CAIRN),--cairn $(abspath $(CAIRN))) $(BENCH)
COMPARE_NEEDS := setup-load $(if $(CAIRN),,dist)

bench: bench-build ## benchmark the codec against ISA-L, a mount against the local disk, repair, and the key-value service against etcd (needs root)
	@.setup/isal
	$(CARGO) bench $(DIST) --bench coding
	$(COMPARE) local-disk
	$(PROGRAMS)/cairn-bench repair
	$(PROGRAMS)/cairn-bench kv --peer etcd

bench-peers: $(COMPARE_NEEDS) ## benchmark a mount against GlusterFS, MooseFS and the local disk (installs missing peers; needs root); CAIRN=FILE measures another binary
	$(COMPARE) peers

bench-files: $(COMPARE_NEEDS) ## benchmark files of 16 KiB to 8 MiB against four peers (installs missing peers; needs root); CAIRN=FILE measures another binary
	$(COMPARE) file-sizes

bench-trees: $(COMPARE_NEEDS) ## benchmark unpacking and walking a source tree against four peers (installs missing peers; needs root); CAIRN=FILE measures another binary
	$(COMPARE) trees

bench-amplification: $(COMPARE_NEEDS) ## measure the write amplification of files of 2 and 8 MiB, a recording and scattered writes (needs root); CAIRN=FILE measures another binary
	$(COMPARE) amplification

bench-pools: $(COMPARE_NEEDS) ## benchmark a fast pool beside slow disks against a cluster of only the fast disks (needs root); CAIRN=FILE measures another binary
	$(COMPARE) pools

bench-kv: bench-build ## benchmark the key-value service against etcd (installs etcd-server if it is missing)
	$(PROGRAMS)/cairn-bench kv --peer etcd $(BENCH)

bench-keys: bench-build ## benchmark listings and requests with up to a million keys (needs root)
	$(PROGRAMS)/cairn-bench keys $(BENCH)

bench-history: bench-build ## benchmark snapshots, listings of a past state and the cost of the history, with a million keys
	$(PROGRAMS)/cairn-bench history $(BENCH)

bench-repair: bench-build ## benchmark repair after wiping three nodes, one at a time
	$(PROGRAMS)/cairn-bench repair $(BENCH)

bench-scale: bench-build ## benchmark a million small files, ten million simulated ones and writes to large disks (needs root and 30 GB); CAIRN_OTHER=FILE adds another binary
	$(PROGRAMS)/cairn-bench node-writes
	$(PROGRAMS)/cairn-bench scale $(if $(CAIRN_OTHER),--other $(abspath $(CAIRN_OTHER))) $(BENCH)

bench-s3: $(COMPARE_NEEDS) ## benchmark PUT and GET through the S3 gateway against MinIO (installs MinIO with micromamba; needs root); CAIRN=FILE measures another binary
	$(COMPARE) s3

figures: bench-build ## measure the published figures, and rewrite tests/BENCHMARKS.md and the chart (installs missing peers; needs root): PARTS='tls fastest'
	python3 -B tests/bench/figures $(PROGRAMS) $(PARTS)

fmt: ## format the source code
	cargo fmt --all

fix: setup-build fmt ## format the source code and apply clippy's automatic fixes
	$(CARGO) clippy $(QUICK) --all-targets --fix --allow-dirty --allow-staged
