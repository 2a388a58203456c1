# What people and CI run. `make help` lists it; every target can be run on a fresh machine.

# Outside the checkout, so that RocksDB, which takes long to compile, is compiled once.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/cairn/target

# RocksDB is compiled once and shared by all builds; the script runs a command that links it.
CARGO := .setup/rocksdb cargo

# Always the whole workspace: a part of it alone has other features, and would be compiled again.
# --locked: nothing here writes to the tree.
WORKSPACE := --workspace --locked
PROGRAMS := $(CARGO_TARGET_DIR)/release
PREFIX ?= /usr/local

# Demo, tests and lints use a profile that compiles quickly (Cargo.toml).
QUICK := $(WORKSPACE) --profile quick --no-default-features --features cairn-node/failpoints

# Tests of clusters mostly wait, for heartbeats, elections and graces, so more run at a time than there are processors.
export RUST_TEST_THREADS ?= $(shell echo $$((2 * $$(nproc) + 2)))

.DEFAULT_GOAL := help
.PHONY: help setup build install deb quick-build bench-build demo test test-all sim soak recovery fuzz verify bench bench-peers bench-kv bench-keys bench-repair fmt fix

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-13s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: ## install what the build needs, where it is missing (Debian, Ubuntu)
	@.setup/install

build: setup ## build the program `cairn`, as fast as it gets
	$(CARGO) build --release $(WORKSPACE) --bin cairn

install: ## install what `make build` built, with manual pages, completions and systemd units: PREFIX=/usr/local, DESTDIR
	@PREFIX="$(PREFIX)" DESTDIR="$(DESTDIR)" .package/install $(PROGRAMS)/cairn

deb: build ## make a Debian package, in ~/.cache/cairn/target/debian
	@.package/deb $(PROGRAMS)/cairn

quick-build: setup
	$(CARGO) build $(QUICK) --bin cairn

bench-build: setup ## build `cairn-bench`, whose --help lists all that it measures
	$(CARGO) build --release $(WORKSPACE) --bin cairn --bin cairn-bench

demo: quick-build ## start a cluster here, copy a file in and out, kill two nodes, read again
	@.demo/run $(CARGO_TARGET_DIR)/quick/cairn

test: quick-build ## run all tests, or some: TESTS='--test cluster dead_nodes'; CAIRN_NO_FUSE=1 leaves out those that mount
	$(CARGO) test $(QUICK) $(TESTS)

test-all: quick-build ## run all tests at full size; needs 40 GiB of disk
	CAIRN_FULL=1 CAIRN_SEEDS=200 $(CARGO) test $(QUICK) -- --include-ignored

sim: setup ## masters in simulated time under faults drawn from seeds: SEEDS=1000, or SEEDS=17..18 for one
	CAIRN_SEEDS=$(or $(SEEDS),1000) $(CARGO) test $(QUICK) --test simulation -- --nocapture

soak: setup ## check daemons and two mounts under faults: MINUTES=6 SEED=1; CAIRN=FILE checks another build
	$(CARGO) build $(QUICK) --bin cairn --bin cairn-soak
	$(if $(CAIRN),CAIRN_PROGRAM=$(abspath $(CAIRN))) $(CARGO_TARGET_DIR)/quick/cairn-soak --minutes $(or $(MINUTES),6) --seed $(or $(SEED),1) $(SOAK)

recovery: quick-build ## restore the masters after histories drawn from seeds: SEEDS=50, or SEEDS=17..18 for one
	CAIRN_RECOVERY_SEEDS=$(or $(SEEDS),50) $(CARGO) test $(QUICK) --test cluster recovery::seeded -- --nocapture

fuzz: setup ## run libFuzzer on the parsers, a minute each: SECONDS=60 TARGETS='journal key_pattern'
	.setup/rocksdb tests/fuzz/run $(or $(SECONDS),60) $(TARGETS)

verify: setup ## what CI runs: format, lints and documentation with warnings denied, all tests
	cargo fmt --all --check
	$(CARGO) clippy $(QUICK) --all-targets -- --deny warnings
	RUSTDOCFLAGS="--deny warnings" $(CARGO) doc $(QUICK) --no-deps --document-private-items
	.ci/library
	$(CARGO) build $(QUICK) --bin cairn
	$(CARGO) test $(QUICK)

bench: bench-build ## measure the codec beside ISA-L, a mount beside the bare disk, repairs, and the key-value service beside etcd (needs root)
	@.setup/isal
	$(CARGO) bench --profile release $(WORKSPACE) --bench coding
	$(PROGRAMS)/cairn-bench run $(BENCH)
	$(PROGRAMS)/cairn-bench repair
	$(PROGRAMS)/cairn-bench kv --peer etcd

bench-peers: bench-build ## measure a mount beside GlusterFS, MooseFS and the bare disk, in 40 minutes (installs them if missing; needs root)
	$(PROGRAMS)/cairn-bench run --peers gluster,moosefs $(BENCH)

bench-kv: bench-build ## measure the key-value service beside etcd's (installs etcd-server if it is missing)
	$(PROGRAMS)/cairn-bench kv --peer etcd $(BENCH)

bench-keys: bench-build ## measure up to a million keys: their listing through a mount, and requests then (needs root)
	$(PROGRAMS)/cairn-bench keys $(BENCH)

bench-repair: bench-build ## measure the rebuilding of what three nodes lose, one after the other
	$(PROGRAMS)/cairn-bench repair $(BENCH)

fmt: ## format the source
	cargo fmt --all

fix: setup fmt ## format, and apply what clippy can mend by itself
	$(CARGO) clippy $(QUICK) --all-targets --fix --allow-dirty --allow-staged
