# The commands of this project. `make` alone lists them.
#
# All of them share one cargo profile and one target folder: RocksDB is compiled once.
SHELL := /bin/bash
export CARGO_TARGET_DIR ?= $(HOME)/.cache/twinkeep/target
RUNS ?= 100
MINUTES ?= 3
BIN := $(CARGO_TARGET_DIR)/release
.DEFAULT_GOAL := help
.PHONY: help build run down demo bench bench-failover bench-hsm bench-learners flamegraphs test rounds sim sim-nodes testbed-up testbed-down chaos chaos-negative fix screenshots

help: ## Lists the commands
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-17s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: ## Installs what is missing and builds the binaries (about 35 minutes on two cores, once)
	@scripts/setup
	@cargo build --release --locked --workspace

run: build ## Starts a two-zone cluster of five processes on this machine, with a first key; BACKEND=hsm keeps that in SoftHSM
	@$(if $(filter hsm,$(BACKEND)),scripts/setup hsm)
	@$(BIN)/twinkeep dev up $(if $(BACKEND),--backend $(BACKEND))

down: ## Stops that cluster; it keeps its keys
	@$(BIN)/twinkeep dev down

demo: build ## Kills a zone under load, measures what callers notice, writes reports/demo.json
	@$(BIN)/twinkeep dev demo

bench: build ## Measures a cluster beside its yardsticks (7 minutes), writes reports/bench.json and bench.svg
	@scripts/setup bench
	@$(BIN)/twinkeep-bench $(BENCH)

bench-failover: build ## Loses zones 100 times each way, as root (an hour; it can be interrupted); RUNS=n for fewer
	@scripts/setup bench
	@$(BIN)/twinkeep-failover --runs $(RUNS) $(BENCH)

bench-hsm: build ## Measures keys in SoftHSM beside the token's own rate (7 minutes; up to 20 under steal), writes reports/bench-hsm.json
	@scripts/setup hsm
	@$(BIN)/twinkeep-bench hsm $(BENCH)

bench-learners: build ## Measures what 0, 2 and 4 serving learners add, as root (40 minutes; it can be interrupted)
	@scripts/setup bench
	@$(BIN)/twinkeep-learners $(BENCH)

flamegraphs: build ## Draws where the time goes in each benchmark into docs/img (needs perf, as root)
	@scripts/setup bench
	@scripts/flamegraphs

test: ## Runs every check and every test
	@scripts/test

rounds: build ## Repeats the tests of revocation, recovery and old disks 1,258 times, as root (it can be interrupted)
	@scripts/setup test
	@scripts/rounds

sim: ## Runs simulated clusters through trouble: SEEDS=n of them from FIRST=n on, writes reports/sim.json; SEED=n tells of one
	@scripts/setup
	@SEED=$(SEED) SEEDS=$(SEEDS) FIRST=$(FIRST) REPORTS='$(CURDIR)/reports' cargo test --release --locked --workspace --quiet --test protocol

sim-nodes: ## The same with whole nodes and the client library, on turmoil; writes reports/sim-nodes.json
	@scripts/setup
	@SEED=$(SEED) SEEDS=$(SEEDS) FIRST=$(FIRST) REPORTS='$(CURDIR)/reports' cargo test --release --locked --workspace --quiet --test nodes

testbed-up: build ## Starts a cluster in containers, whose zones, links, disks and clocks can be broken by hand
	@scripts/setup testbed
	@image=$$(scripts/testbed-image) && TWINKEEP_IMAGE=$$image $(BIN)/twinkeep testbed up

testbed-down: ## Removes that cluster, with its keys
	@$(BIN)/twinkeep testbed down

chaos: build ## Breaks such a cluster for HOURS=n or MINUTES=n, judges what callers saw, draws it in reports/; SEED=n, ONLY=scenario
	@scripts/setup testbed
	@image=$$(scripts/testbed-image) && TWINKEEP_IMAGE=$$image $(BIN)/twinkeep testbed chaos \
		--time $(if $(HOURS),$(HOURS)h,$(MINUTES)m) $(if $(SEED),--seed $(SEED)) $(if $(ONLY),--only $(ONLY))

chaos-negative: build ## Switches guarantees off, one at a time, and sees that noticed, as root; writes reports/chaos-negative.json
	@scripts/setup test
	@scripts/chaos-negative

fix: ## Formats and applies what clippy can mend
	@scripts/setup
	@cargo fmt --all
	@cargo clippy --release --workspace --all-targets --fix --allow-dirty

screenshots: build ## Draws the pictures of `twinkeep cluster status` in docs/img anew
	@scripts/screenshots
