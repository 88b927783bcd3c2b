# What a person types. Each target first installs what a fresh Debian machine with Rust lacks, and says so.

.DEFAULT_GOAL := help
.PHONY: help run test full console compatibility apps billing backups version release dist deb image packages deb-test image-test fmt lint docs site chaos failures soak upgrade mutants fuzz figures kubernetes million bench bench-growth bench-hosted bench-peers

# Debian's ccache, if it is installed.
export PATH := /usr/lib/ccache:$(PATH)

NODES ?= 3
PORT ?= 7300
DATA ?= .run/dev
HOURS ?= 1

# The program that tests run: PSPD, or else that of the build which all tests share.
BUILD_TESTED = $(if $(PSPD),,@.ci/build program)
TESTED = "$(or $(PSPD),$(or $(CARGO_TARGET_DIR),target)/debug/pspd)"

help: ## Show the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## /  make \1\t/'

run: ## Run a three-node region and a browser worker on this machine (NODES, PORT, DATA and WORKER=no change it; PSPD=path skips the build)
	@.ci/setup $(if $(PSPD),,build)
	@.ci/build run $(if $(PSPD),"$(PSPD)")
	@exec .ci/dev $(NODES) $(PORT) $(DATA)

.PHONY: demo tools env
demo: ## Show three agents that share one login, and how a plain file logs them out (needs no display; PSPD=path skips the build)
	@.ci/setup $(if $(PSPD),,build) browser
	@.ci/build run $(if $(PSPD),"$(PSPD)")
	@exec .ci/demo

tools: ## Install Node.js, Chromium and bubblewrap, for the guides and for hosted browsers
	@.ci/setup worker

env: ## Print the variables with which a shell finds those tools: eval "$(make -s env)"
	@. .ci/env && export -p | grep -E '^export (PATH|CHROMIUM)='

test: ## Run the tests of the merge check: Rust, browser, client packages, console, Helm chart, scripts (CRATE=gateway runs only that crate's)
	@.ci/setup build test
	@.ci/test $(if $(CRATE),crate $(CRATE))

full: ## Run those and the long tests; build the documentation and the benchmarks; then, as root, five fault scenarios
	@.ci/setup build test chaos
	@.ci/test full
	@.ci/step .ci/build docs
	@.ci/step .ci/build benchmarks
	@.ci/step .ci/chaos s06 s08 s12 s13 s15

console: ## Generate the web console's API types and build its embedded files again (PSPD=path skips the build of the program)
	@.ci/setup $(if $(PSPD),,build) browser
	$(BUILD_TESTED)
	@.ci/console build $(TESTED)

compatibility: ## Save a login with each browser tool, restore it with each other one, and print what each pair keeps (PSPD=path skips the build)
	@.ci/setup build test
	$(BUILD_TESTED)
	@.ci/clients compatibility $(TESTED)

apps: ## Share a login among agents on twelve real applications, with both packages, and print the matrix (PSPD=path skips the build; ONLY="auth0 roundcube" chooses)
	@.ci/setup $(if $(PSPD),,build) worker packages
	$(BUILD_TESTED)
	@PSPD=$(TESTED) .ci/apps
	@PSPD=$(TESTED) .ci/apps health
	@PSPD=$(TESTED) .ci/apps hosted

billing: ## Play a year of use and payments, spending caps and an upgrade, and compare each invoice with the documentation (PSPD=path skips the build; SEED repeats a run; ONLY="year caps" chooses)
	@.ci/setup build test
	$(BUILD_TESTED)
	@.ci/console install
	. .ci/env && released=$$(chaos-tests/released) && \
	python3 chaos-tests/billing/run.py --pspd $(TESTED) --released "$$released" \
		$(if $(SEED),--seed $(SEED)) $(ONLY)

backups: ## Try backups on a real S3 server, over 400 days and with each damage, and recovery with each choice of survivors (needs micromamba, or WEED=path of SeaweedFS)
	@.ci/setup build
	@.ci/build tests --test node
	@$(if $(WEED),,[ -x .run/seaweedfs/bin/weed ] || micromamba create --yes --quiet --prefix $(CURDIR)/.run/seaweedfs --channel conda-forge seaweedfs)
	WEED="$(or $(WEED),$(CURDIR)/.run/seaweedfs/bin/weed)" cargo test --workspace --all-features --test node -- --ignored --nocapture backup_service:: survivors::

version: ## Prepare a release: set VERSION for server, chart and packages, and make the data format final
	@.ci/setup
	@.ci/version release "$(VERSION)"

release: ## Build what operators run, target/guided/pspd: laid out by a load that it carries on this machine (40 to 80 minutes on two processors)
	@.ci/setup build
	@deploy/build

dist: $(if $(PSPD),,release) ## Build a tarball with the program, in target/dist (PSPD=path skips the build of the program)
	@.ci/setup dist
	@deploy/tarball "$(or $(PSPD),target/guided/pspd)"

deb: $(if $(PSPD),,release) ## Build the Debian package, in target/debian (PSPD=path skips the build of the program)
	@.ci/setup deb
	@deploy/debian/build "$(or $(PSPD),target/guided/pspd)"

image: $(if $(PSPD),,release) ## Build the container image as an archive, in target/dist, as root (PSPD=path skips the build of the program)
	@.ci/setup dist image
	@deploy/docker/build "$(or $(PSPD),target/guided/pspd)"

packages: ## Build the npm package and the wheel, in target/dist
	@.ci/setup packages
	@deploy/packages

deb-test: ## Install, run, upgrade and remove a package under systemd in a container, as root (PSPD=path skips the build; PSPD_BEFORE=path is the older program)
	@.ci/setup $(if $(PSPD),,build) deb deb-test
	$(BUILD_TESTED)
	@WITH_TEST_HOOKS=1 deploy/debian/build $(TESTED) --fast --output .run/deb/test.deb
	@deploy/debian/test .run/deb/test.deb

image-test: ## Build the container image with buildah, and run nodes from it as the chart would, as root (PSPD=path skips compiling in the image)
	@.ci/setup image-test
	@.ci/chart tools
	@deploy/docker/test $(if $(PSPD),"$(PSPD)")

fmt: ## Format the code
	cargo fmt --all

lint: ## Check format, lints and dependencies
	@.ci/setup build lint
	@.ci/lint

chaos: ## Run the fault scenarios that need root: power cuts, lossy networks, sick disks; then lost regions and an upgrade (ONLY="s01 s12" chooses)
	@.ci/setup build chaos
	@.ci/chaos $(ONLY)

failures: ## Simulate every set of dead nodes and of cut links in three regions, and some of both (SEEDS=576..900 chooses)
	@.ci/setup build
	@.ci/build program --bin simulate
	target/debug/simulate --style failures --seeds $(or $(SEEDS),0..640) --jobs $$(nproc) --keep-going

soak: ## Draw faults for HOURS (default 1), as root; stops at the first violation (SEED and FROM repeat one)
	@.ci/setup build chaos
	@.ci/build program --bin soak
	target/debug/soak --hours $(HOURS) $(if $(SEED),--seed $(SEED)) $(if $(FROM),--from $(FROM))

upgrade: ## Replace the oldest and the newest release under load, in a region and then in three: both versions serve together for HOURS (default 1) or MINUTES each
	@.ci/setup build
	@.ci/build tests --test chaos
	released=$$(chaos-tests/released) && \
	PSPD_BEFORE=$$released MINUTES=$(or $(MINUTES),$$(($(HOURS) * 60))) cargo test --workspace --all-features --test chaos -- \
		--nocapture --ignored --test-threads=1 scenarios_local::upgrade::

kubernetes: ## Install the Helm chart in a control plane on this machine, as root; evict, upgrade and scale under load (PSPD=path skips the build)
	@.ci/setup build test chaos
	$(BUILD_TESTED)
	@.ci/chart play $(TESTED)

mutants: ## Break the product in nineteen ways and show that the tests notice (about an hour)
	@.ci/setup build chaos
	chaos-tests/mutants/run

fuzz: ## Fuzz each form, in and out, for MINUTES (default 10): two at a time, each within 512 MiB (ONLY="har steel" chooses)
	@.ci/setup build
	@storage/document/fuzz/run $(or $(MINUTES),10) $(ONLY)

figures: ## Measure the promises at full length, alone on the machine (one to two hours; `make million` is apart)
	@.ci/setup build chaos
	@.ci/build tests
	cargo test -p chaos-tests --test chaos -- --nocapture --ignored resources::an_idle_cluster
	KILLS=10 cargo test -p chaos-tests --test chaos -- --nocapture --test-threads=1 leader_kill::
	KILLS=20 SESSIONS=100000 cargo test -p chaos-tests --test chaos -- --nocapture --include-ignored all_killed::
	cargo test -p chaos-tests --test chaos -- --nocapture --include-ignored wiped_disk::
	cargo test -p node --test node -- --nocapture --ignored bill::
	cargo test -p chaos-tests --test chaos -- --nocapture idle_connections::
	cargo test -p chaos-tests --test chaos -- --nocapture --ignored a_sick_follower
	cargo test -p model --lib -- --nocapture --ignored rebalance::plan::
	PAIRS=3 cargo test -p chaos-tests --test chaos -- --nocapture --ignored scenarios::s20_
	cargo test -p chaos-tests --test chaos -- --nocapture --ignored scenarios_local::splits::no_write_waits
	cargo test -p chaos-tests --test chaos -- --nocapture --ignored scenarios_local::autoscaler::
	cargo test -p node --test node -- --nocapture --ignored --test-threads=1 neighbors::
	cargo test -p node --test node -- --nocapture --ignored --test-threads=1 far::
	cargo test -p node --test node -- --nocapture --ignored region_loss::many_logins::
	@# These miss their aims at times: each is measured also when another fails.
	failed=0; \
	cargo test -p chaos-tests --test chaos -- --nocapture --include-ignored --test-threads=1 large_body:: || failed=1; \
	cargo test -p chaos-tests --test chaos -- --nocapture --ignored scenarios_local::abuse:: || failed=1; \
	cargo test -p chaos-tests --test chaos -- --nocapture --ignored rewrites:: || failed=1; \
	cargo test -p node --test node -- --nocapture --ignored many_tenants:: || failed=1; \
	exit $$failed

million: ## Store 1,000,000 sessions and measure the memory; back as many up under load, and put them back (an hour and 30 GB of disk, given back)
	@.ci/setup build
	@.ci/build tests --test chaos
	cargo test -p chaos-tests --test chaos -- --nocapture --ignored resources::a_million
	cargo test -p chaos-tests --test chaos -- --nocapture --ignored backups::

bench: ## Measure ours over clients and over size: a table, and pictures in .run/bench, alone on the machine
	@.ci/setup build
	@.ci/build release --bin pspd --bin bench-ours
	target/release/bench-ours

bench-growth: ## Measure what more sessions, shards and nodes cost; tables and pictures in .run/growth, alone on the machine (ONLY=scale-out)
	@.ci/setup build
	@.ci/build release --bin pspd --bin bench-growth
	target/release/bench-growth $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(ONLY),--only $(ONLY))

bench-hosted: ## Measure hosted browsers beside local ones, alone on the machine (PSPD=path skips the build)
	@.ci/setup $(if $(PSPD),,build) worker packages
	$(if $(PSPD),,@.ci/build release --bin pspd)
	@.ci/clients bench-hosted "$(or $(PSPD),target/release/pspd)"

bench-peers: ## Measure ours beside etcd, NATS, Redis, Valkey, PostgreSQL and nginx, in turns, alone on the machine (QUICK=1 is no figure)
	@.ci/setup build
	@benches/peers/install
	@.ci/build release --bin bench-peers $(if $(QUICK),--bin pspd)
	@$(if $(QUICK),,deploy/build)
	target/release/bench-peers $(if $(QUICK),--quick,--pspd target/guided/pspd) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(ONLY),--only $(ONLY))
	$(if $(QUICK)$(ONLY),,target/release/bench-peers --pspd target/guided/pspd --folder .run/peers/alone --only psp --cases users --cases users-open --logins 100000)

docs: ## Build the documentation of the code
	@.ci/setup build
	@.ci/build docs

site: ## Build the manual as a website with search, in .run/site/html (needs no Rust)
	@.ci/setup packages
	@.ci/site build
