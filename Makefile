# What a person types. Each target first installs what a fresh Debian machine with Rust lacks, and says so.
# `##@` begins a group of `make help-all`, and `##` describes a target.

.DEFAULT_GOAL := help
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*/\1/p' $(MAKEFILE_LIST))

# Debian's ccache, if it is installed.
export PATH := /usr/lib/ccache:$(PATH)

NODES ?= 3
PORT ?= 7300
DATA ?= .run/dev
HOURS ?= 1

# The program that suites run: PSPD, or else that of their optimized build. BUILD=dev takes that of `make run`.
IS_DEV = $(filter dev,$(BUILD))
BUILD_TESTED = $(if $(PSPD),,@.ci/build $(if $(IS_DEV),program,optimized --bin pspd))
TESTED = "$(or $(PSPD),$(or $(CARGO_TARGET_DIR),target)/$(if $(IS_DEV),debug,optimized)/pspd)"
SETUP_SUITES = @.ci/setup build test suites
SUITES = $(shell sed -n 's/^\(test-[a-z]*\):.*/\1/p' $(MAKEFILE_LIST))
DESCRIBE = awk -F ':.*\#\# ' '/^\#\#@ / { print "\n" substr($$0, 5) } /^[a-z-]+:.*\#\# / { printf "  make %-16s %s\n", $$1, $$2 }'

help: ## Show the main targets
	@sed -n '/^##@ Every day/,/^help-all:/p' $(MAKEFILE_LIST) | sed 1d | $(DESCRIBE)

##@ Every day

demo: ## Show three agents that share one login, and how a plain file logs them out; needs no display
	@.ci/setup $(if $(PSPD),,build) browser
	@.ci/build run $(if $(PSPD),"$(PSPD)")
	@exec .ci/demo

run: ## Run three nodes on this machine (NODES, PORT and DATA change that; PSPD=path skips the build)
	@.ci/setup $(if $(PSPD),,build)
	@.ci/build run $(if $(PSPD),"$(PSPD)")
	@exec .ci/dev $(NODES) $(PORT) $(DATA)

test: ## Run the quick tests, which a merge needs (CRATE=gateway runs only that crate's)
	@.ci/setup build test
	@.ci/test $(if $(CRATE),crate $(CRATE))

lint: ## Check format, lints and dependencies
	@.ci/setup build lint
	@.ci/lint

fmt: ## Format the code
	cargo fmt --all

site: ## Build the manual as a website with search, in .run/site/html (needs no Rust)
	@.ci/setup packages
	@.ci/site build

deb: $(if $(PSPD),,release) ## Build the Debian package, in target/debian (PSPD=path skips the build)
	@.ci/setup deb
	@deploy/debian/build "$(or $(PSPD),target/guided/pspd)"

help-all: ## Show all targets: the longer suites, measurements, releases
	@$(DESCRIBE) $(MAKEFILE_LIST)

##@ Suites: each test that `make test` leaves out is in one (docs/contributing/testing.md)

test-cluster: ## One region on real processes and real clocks, and large inputs
	$(SETUP_SUITES)
	@.ci/rust-tests cluster

test-regions: ## Several regions on real processes: copies, moves, outages and failover
	$(SETUP_SUITES)
	@.ci/rust-tests regions

test-outages: ## Regions that are lost, return, join and leave
	$(SETUP_SUITES)
	@.ci/rust-tests outages

test-simulation: ## More seeds of the simulation and of the property tests
	$(SETUP_SUITES)
	@.ci/rust-tests simulation

test-faults: ## Power cuts, lossy networks and sick disks; uses sudo (ONLY="s01 s12" chooses)
	@.ci/setup build test chaos
	@.ci/chaos $(ONLY)

test-backups: ## Backups on a real S3 server, over 400 days and with each damage; recovery from any survivors (WEED=path skips the download of SeaweedFS)
	$(SETUP_SUITES)
	@$(if $(WEED),,[ -x .run/seaweedfs/bin/weed ] || .ci/setup seaweedfs)
	@WEED="$(or $(WEED),$(CURDIR)/.run/seaweedfs/bin/weed)" .ci/rust-tests backups

test-billing: ## A year of use and payments, spending caps, ceilings and an upgrade (SEED repeats a run; ONLY="year caps" chooses)
	$(SETUP_SUITES)
	$(BUILD_TESTED)
	@.ci/console install
	@.ci/clients install
	. .ci/env && released=$$(chaos-tests/released) && \
	python3 chaos-tests/billing/run.py --pspd $(TESTED) --released "$$released" \
		$(if $(SEED),--seed $(SEED)) $(ONLY)

test-releases: ## The data, requests and examples of every release, and upgrades under load
	$(SETUP_SUITES)
	$(BUILD_TESTED)
	@released=$$(chaos-tests/released) && PSPD_BEFORE=$$released .ci/rust-tests releases
	@.ci/clients released $(TESTED)

test-clients: ## The client packages, their commands and fixtures
	$(SETUP_SUITES)
	$(BUILD_TESTED)
	@.ci/clients suite $(TESTED)

test-sharing: ## The sharing engine in browsers, and during outages
	$(SETUP_SUITES)
	$(BUILD_TESTED)
	@.ci/clients sharing $(TESTED)

test-hosted: ## The worker, hosted browsers and the console
	$(SETUP_SUITES)
	$(BUILD_TESTED)
	@.ci/clients hosted $(TESTED)
	@.ci/console rare $(TESTED)

test-tools: ## The guides and installs, the newest version of each browser tool, and logins that pass between them
	$(SETUP_SUITES)
	$(BUILD_TESTED)
	@.ci/clients guides $(TESTED)
	@.ci/clients newest $(TESTED)
	@.ci/clients compatibility $(TESTED)

test-apps: ## Agents that share a login on real applications, with both packages (ONLY="auth0 roundcube" chooses)
	@.ci/setup $(if $(PSPD),,build) worker packages desktop
	$(BUILD_TESTED)
	@PSPD=$(TESTED) .ci/apps
	@PSPD=$(TESTED) .ci/apps chrome

test-health: ## Health checks, hosted browsers, page tools and fetch on those applications (ONLY chooses)
	@.ci/setup $(if $(PSPD),,build) worker packages curl
	$(BUILD_TESTED)
	@PSPD=$(TESTED) .ci/apps health
	@PSPD=$(TESTED) .ci/apps hosted
	@PSPD=$(TESTED) .ci/apps mcp
	@PSPD=$(TESTED) .ci/apps fetch

test-deploy: ## The Helm chart, alerts, dashboards, operator guides, these scripts, and the code's documentation
	$(SETUP_SUITES)
	$(BUILD_TESTED)
	@.ci/step .ci/test-scripts
	@.ci/step .ci/chart test $(TESTED)
	@.ci/step .ci/monitoring test $(TESTED)
	@.ci/step .ci/monitoring live $(TESTED)
	@.ci/step .ci/guides $(TESTED)
	@.ci/step .ci/build docs

##@ Longer searches, and tests that need a whole machine

mutants: ## Break the product in 22 ways, and show that `make test` or a suite notices (ONLY="01 04" chooses)
	@.ci/setup build test chaos
	chaos-tests/mutants/run $(ONLY)

failures: ## Simulate every set of dead nodes and of cut links in three regions, and some of both (SEEDS=576..900 chooses)
	@.ci/setup build
	@.ci/build optimized --bin simulate
	target/optimized/simulate --style failures --seeds $(or $(SEEDS),0..640) --jobs $$(nproc) --keep-going

soak: ## Draw faults for HOURS (default 1), with sudo; stops at the first violation (SEED and FROM repeat one)
	@.ci/setup build chaos
	@.ci/build optimized --bin soak --bin pspd
	.ci/as-root target/optimized/soak --hours $(HOURS) $(if $(SEED),--seed $(SEED)) $(if $(FROM),--from $(FROM))

upgrade: ## Replace the oldest and the newest release under load, in a region and then in three: both versions serve together for HOURS (default 1) or MINUTES each
	@.ci/setup build
	released=$$(chaos-tests/released) && \
	PSPD_BEFORE=$$released MINUTES=$(or $(MINUTES),$$(($(HOURS) * 60))) cargo test --workspace --all-features --profile optimized --test chaos -- \
		--nocapture --ignored --test-threads=1 scenarios_local::upgrade::

fuzz: ## Fuzz each form, in and out, for MINUTES (default 10): two at a time, each within 512 MiB (ONLY="har steel" chooses)
	@.ci/setup build
	@storage/document/fuzz/run $(or $(MINUTES),10) $(ONLY)

compatibility: ## Save a login with each browser tool, restore it with each other one, and print what each pair keeps (PSPD=path skips the build)
	$(SETUP_SUITES)
	$(BUILD_TESTED)
	@.ci/clients compatibility $(TESTED)

deb-test: BUILD = dev
deb-test: ## Install, run, upgrade and remove a package under systemd in a container, as root (PSPD=path skips the build; PSPD_BEFORE=path is the older program)
	@.ci/setup $(if $(PSPD),,build) deb deb-test
	$(BUILD_TESTED)
	@WITH_TEST_HOOKS=1 deploy/debian/build $(TESTED) --fast --output .run/deb/test.deb
	@deploy/debian/test .run/deb/test.deb

image-test: ## Build the container image with buildah, and run nodes from it as the chart would, as root (PSPD=path skips compiling in the image)
	@.ci/setup image-test
	@.ci/chart tools
	@deploy/docker/test $(if $(PSPD),"$(PSPD)")

kubernetes: ## Install the Helm chart in a control plane on this machine, as root; evict, upgrade and scale under load (PSPD=path skips the build)
	@.ci/setup build test suites chaos
	$(BUILD_TESTED)
	@.ci/chart play $(TESTED)

##@ Measurements: run them alone on the machine

measure: ## Report time, memory and instructions beside their aims; uses sudo (ONLY=rust, ONLY=clients or ONLY=leader_kill:: chooses)
	@.ci/setup build test suites chaos
	@.ci/measure $(ONLY)

million: ## Store 1,000,000 sessions and measure the memory; back as many up under load, and put them back (an hour and 30 GB of disk, given back)
	@.ci/setup build test
	@.ci/rust-tests million --profile measure

bench: ## Measure ours over clients and over size: a table, and pictures in .run/bench, alone on the machine
	@.ci/setup build
	@.ci/build release --bin pspd --bin bench-ours
	target/release/bench-ours

bench-agents: ## Find how many agents three nodes carry, alone on the machine (AGENTS=2000,3000 chooses the numbers)
	@.ci/setup build
	@.ci/build release --bin pspd --bin bench-agents
	target/release/bench-agents $(if $(AGENTS),--agents $(AGENTS))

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

##@ Tools and generated files

tools: ## Install Node.js, Chromium and bubblewrap, for the guides and for hosted browsers
	@.ci/setup worker

env: ## Print the variables with which a shell finds those tools: eval "$(make -s env)"
	@. .ci/env && export -p | grep -E '^export (PATH|CHROMIUM)='

console: BUILD = dev
console: ## Generate the web console's API types and build its embedded files again (PSPD=path skips the build of the program)
	@.ci/setup $(if $(PSPD),,build) browser
	$(BUILD_TESTED)
	@.ci/console build $(TESTED)

docs: ## Build the documentation of the code
	@.ci/setup build
	@.ci/build docs

##@ Releases

version: ## Prepare a release: set VERSION for server, chart and packages, and make the data format final
	@.ci/setup
	@.ci/version release "$(VERSION)"

release: ## Build what operators run, target/guided/pspd: laid out by a load that it carries on this machine (40 to 80 minutes on two processors)
	@.ci/setup build
	@deploy/build

dist: $(if $(PSPD),,release) ## Build a tarball with the program, in target/dist (PSPD=path skips the build of the program)
	@.ci/setup dist
	@deploy/tarball "$(or $(PSPD),target/guided/pspd)"

image: $(if $(PSPD),,release) ## Build the container image as an archive, in target/dist, as root (PSPD=path skips the build of the program)
	@.ci/setup dist image
	@deploy/docker/build "$(or $(PSPD),target/guided/pspd)"

packages: ## Build the npm package and the wheel, in target/dist
	@.ci/setup packages
	@deploy/packages

sbom: ## Write the bills of materials of the server, the packages and the worker, in target/dist (compiles nothing)
	@.ci/setup packages
	@rm -f target/dist/*.cdx.json
	@python3 -B deploy/sbom/generate.py target/dist

##@ Other names

full: test $(SUITES) ## `make test` and all suites

chaos: test-faults $(if $(ONLY),,test-outages test-releases) ## test-faults and, without ONLY, test-outages and test-releases

apps: test-apps test-health ## test-apps and test-health

backups: test-backups ## test-backups

billing: test-billing ## test-billing

figures: ## `make measure ONLY=rust`
	@$(MAKE) --no-print-directory measure ONLY=rust
