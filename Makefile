# The commands of this project. `make` alone lists them.
#
# Development, tests and `make run` use cargo's dev profile; `make build` and benchmarks use release.
SHELL := /bin/bash
export CARGO_TARGET_DIR ?= $(HOME)/.cache/twinkeep/target
RUNS ?= 100
MINUTES ?= 3
BIN := $(CARGO_TARGET_DIR)/release
DEV := $(CARGO_TARGET_DIR)/debug
IS_DEV := $(filter dev,$(PROFILE))
# twinkeep-workspace-hack gives the programs the same dependency features as the tests, so both share one build.
PROGRAMS := -p twinkeep-cli -p twinkeep-server -p twinkeep-pkcs11 -p twinkeep-sync-delay -p twinkeep-workspace-hack
SIM = TWINKEEP_TEST_TIER=full SEED=$(SEED) SEEDS=$(SEEDS) FIRST=$(FIRST) REPORTS='$(CURDIR)/reports' \
	cargo test $(if $(RELEASE),--release) --locked --quiet -p twinkeep-sim --test
.DEFAULT_GOAL := help
.PHONY: help build optimized programs testbed-programs run console down demo bench bench-failover bench-hsm bench-learners bench-scale flamegraphs \
	test lint test-system test-full test-upgrade rounds sim sim-nodes testbed-up testbed-down chaos chaos-negative fix docs screenshots package test-package

help: ## Lists the commands
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-17s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

run: programs ## Builds and starts a local five-node cluster with a first key and the console; BACKEND=hsm puts the key in SoftHSM, BACKEND=external behind an XKS proxy
	@$(if $(filter hsm,$(BACKEND)),scripts/setup hsm)
	@$(DEV)/twinkeep dev up --quick-start --sdk-credentials $(if $(BACKEND),--backend $(BACKEND))
	@printf '\n%-27s %s' 'make console' 'prints another link' \
		'make run BACKEND=hsm' 'adds a hardware instance, on SoftHSM' \
		'make run BACKEND=external' 'adds an external instance, behind an XKS proxy' \
		'make down' 'stops the cluster and keeps its keys'
	@printf '\n\nContinue with docs/guides/tutorial.md.\n'

console: ## Prints a new sign-in link for the local cluster's console
	@$(DEV)/twinkeep dev console

down: ## Stops the local cluster and keeps its keys
	@$(DEV)/twinkeep dev down

demo: programs ## Kills a zone under load and reports what callers saw in reports/demo.json; FAULT=hung-disk hangs the leader's disk instead
	@$(DEV)/twinkeep dev demo $(if $(FAULT),--fault $(FAULT))

test: ## Runs unit and integration tests, simulations, and real clusters through a zone loss; needs no root or Docker
	@scripts/test basic

lint: ## Checks formatting, clippy, Python, links, licenses, workflows, the fuzz targets and compatibility with releases
	@scripts/test lint

test-system: ## Runs the other tests: real clusters, other projects' clients and servers, the model checker, and one chaos scenario
	@scripts/test system

test-full: ## Runs all three with full round counts, and the slow suites
	@scripts/test full

test-upgrade: programs ## Builds the previous release, then upgrades and rolls back a cluster under load
	@scripts/test-upgrade

build: ## Builds release binaries, statically linked with the bundled RocksDB
	@scripts/setup
	@scripts/cargo-release --workspace --exclude=twinkeep-{workspace-hack,model,sim} --bins --lib

optimized:
	@scripts/setup
	@scripts/build-shipped --with-benchmarks

package: ## Builds a tarball and a .deb with third-party notices and an SBOM in dist/, and a container image; PGO=1 builds a faster server, more slowly
	@scripts/setup package
	@scripts/build-shipped
	@scripts/package $(BIN)

test-package: package ## Installs each package in a clean container and encrypts a file
	@scripts/test-package

programs:
	@scripts/setup
	@scripts/build-programs $(PROGRAMS)

testbed-programs:
	@scripts/setup testbed
	@cargo build --locked $(PROGRAMS) -p twinkeep-chaos

bench: optimized ## Benchmarks a cluster against baselines; writes reports/bench.json and bench.svg; PGO=1 as for `make package`
	@scripts/setup bench
	@$(BIN)/twinkeep-bench $(BENCH)

bench-failover: $(if $(IS_DEV),,build) ## Measures zone losses and partial failures beside etcd, as root (over an hour, resumable); RUNS=n for fewer, PROFILE=dev without a release build
	@scripts/setup bench
	@$(if $(IS_DEV),cargo build --locked $(PROGRAMS) -p twinkeep-benches)
	@$(if $(IS_DEV),$(DEV),$(BIN))/twinkeep-failover --runs $(RUNS) $(BENCH)

bench-hsm: build ## Benchmarks SoftHSM keys against the token's own rate (7 to 20 minutes); writes reports/bench-hsm.json
	@scripts/setup hsm
	@$(BIN)/twinkeep-bench hsm $(BENCH)

bench-learners: build ## Measures throughput with 0, 2 and 4 serving learners, as root (40 minutes, resumable)
	@scripts/setup bench
	@$(BIN)/twinkeep-learners $(BENCH)

bench-scale: build ## Measures write rates, costs in a large cluster, a busy neighbor and a re-wrap; writes reports/bench-scale.json
	@$(BIN)/twinkeep-bench scale $(BENCH)

flamegraphs: build ## Writes a flame graph of each benchmark to reports/ (needs perf and root)
	@scripts/setup bench
	@scripts/flamegraphs

rounds: build ## Runs 1,258 rounds of the revocation, recovery and old-disk tests on release binaries, as root (resumable)
	@scripts/setup test
	@scripts/rounds

sim: ## Simulates the protocol under faults: SEEDS=n from FIRST=n, or SEED=n in detail; RELEASE=1 for long runs
	@scripts/setup
	@$(SIM) protocol

sim-nodes: ## Simulates whole nodes and the client library on turmoil, with the same options
	@scripts/setup
	@$(SIM) nodes

testbed-up: testbed-programs ## Starts a cluster in containers, for injecting zone, link, disk and clock faults by hand
	@image=$$(scripts/testbed-image) && TWINKEEP_IMAGE=$$image $(DEV)/twinkeep testbed up

testbed-down: ## Removes that cluster and its keys
	@$(DEV)/twinkeep testbed down

chaos: testbed-programs ## Injects random faults for HOURS=n or MINUTES=n and checks the history; SEED=n, ONLY=scenario
	@image=$$(scripts/testbed-image) && TWINKEEP_IMAGE=$$image $(DEV)/twinkeep testbed chaos \
		--time $(if $(HOURS),$(HOURS)h,$(MINUTES)m) $(if $(SEED),--seed $(SEED)) $(if $(ONLY),--only $(ONLY))

chaos-negative: testbed-programs ## Disables each guarantee in turn and checks that a test fails, as root
	@scripts/setup test
	@scripts/chaos-negative

fix: ## Formats the code, applies clippy's fixes and regenerates crates/testing/workspace-hack
	@scripts/setup
	@scripts/features.py
	@cargo fmt --all
	@cargo clippy --workspace --all-targets --fix --allow-dirty

docs: ## Checks all links and builds the documentation as three searchable books in target/book
	@scripts/setup docs
	@scripts/docs.py check
	@scripts/docs.py build

screenshots: programs ## Regenerates the screenshots of the console and of `twinkeep cluster status` in docs/img
	@scripts/setup test
	@scripts/screenshots
