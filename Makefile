# The two commands of the README are `make up` and `make test`; both do all the set-up they need. `make help` lists the rest.
# Settings: NODES=5  PORT=3101  BROKER=direct  PYTHON=python3.15  TESTS=tests/unit  WORKERS=4

GITQUORUM = .venv/bin/gitquorum
PY = .venv/bin/python
UP_OPTIONS = $(if $(NODES),--nodes $(NODES)) $(if $(PORT),--base-port $(PORT)) $(if $(BROKER),--broker '$(BROKER)')

# Where it is set, every node and every command that a test starts compiles all its modules anew.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help up down status install rollback test test-slow test-long test-all test-simulation test-planted test-exhaustive test-accidents test-stateful test-merges test-nemesis test-farm test-crash test-upgrade test-tx-show test-uploads test-transfers test-mirrors test-seaweedfs test-site-loss test-proxies test-network test-octokit test-chart test-pods proofs lint format bench fixtures images lock setup test-tools system watchers browser backend clients all-clients gh gitea mailpit terraform oidc semantic-release ci-tools envoy mail-servers network-tools clean

help: ## this list
	@awk -F ':.*## ' '/^[a-z%-]+:.*## / { printf "  make %-15s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

up: setup ## set up, start three nodes and a broker, prove it with a replicated push
	@$(GITQUORUM) up --selfcheck $(UP_OPTIONS)

down: ## stop the cluster (repositories stay; gitquorum down --purge removes them)
	@if [ -x $(GITQUORUM) ]; then $(GITQUORUM) down; fi

status: ## what runs, and which versions where
	@$(GITQUORUM) status

INSTALL_OPTIONS = $(if $(filter 1 yes true,$(FORCE)),--force) $(if $(WAIT),--wait '$(WAIT)')

install: ## as root: install this checkout in /opt/gitquorum, and restart the machine's node with it; FORCE=1 WAIT=600
	@tools/install $(INSTALL_OPTIONS)

rollback: ## as root: go back to the release before the last make install; FORCE=1 WAIT=600
	@tools/install --rollback $(INSTALL_OPTIONS)

# More processes than a small machine has cores: half of what a test does is waiting.
WORKERS = 4
PYTEST = $(PY) -m pytest -n $(WORKERS) --dist loadgroup --no-loadscope-reorder

SELECT = not slow
test: setup ## set up as make up does, run all but the slow tests
	$(PYTEST) -m "$(SELECT)" $(TESTS)

SLOW = slow
test-slow: test-tools ## install more programs, run the tests that make test leaves out
	$(PYTEST) -m "$(SLOW)" $(TESTS)

test-long: test-tools ## the slow tests of which CI runs only a share; records how long each takes
	$(PYTEST) -m long --rewrite-seconds $(TESTS)

test-all: test-tools ## install more programs, run every test
	$(PYTEST) $(TESTS)

# The proofs run side by side, so their programs are installed first.
proofs: test-tools network-tools .venv/kubernetes/chart .venv/proxies/bin/traefik .venv/seaweedfs/bin/weed ## every check of verification.md, in about four hours; resumes, and writes the tables (root, Docker); ARGS=--help
	$(PY) -m tests.proofs $(ARGS)

SCHEDULES = 100000
FROM = 0
test-simulation: .venv/.installed ## 100,000 seeded schedules (SCHEDULES=, FROM=); prints how often each fault fired
	$(PY) -m tests.simulation --schedules $(SCHEDULES) --from $(FROM)

test-planted: .venv/.installed ## every rule taken out of the core: how many schedules find it
	$(PY) -m tests.simulation.planted

test-exhaustive: .venv/.installed ## every interleaving within bounds, SECONDS=1800 for all of them, two side by side
	$(PY) -m tests.simulation.exhaustive --seconds $(or $(SECONDS),1800) --workers 2

DJHTML = $(PY) -m djhtml --tabwidth 2 api/web/templates node/service/workers/html/templates

lint: .venv/.installed ## ruff, djhtml, mypy --strict, import contracts
	$(PY) -m ruff check .
	$(PY) -m ruff format --check .
	$(DJHTML) --check
	$(PY) -m mypy
	.venv/bin/lint-imports

format: .venv/.installed ## ruff's formatting and safe fixes, and the templates' indentation
	$(PY) -m ruff check --fix .
	$(PY) -m ruff format .
	$(DJHTML)

test-accidents: .venv/.installed ## operators' accidents, repaired by doctor's advice alone; SEEDS=480 FROM=0 REAL=20
	$(PY) -m tests.longruns.accidents --seeds $(or $(SEEDS),480) --from $(FROM)
	$(PY) -m tests.longruns.accidents --seeds $(or $(REAL),20) --from $$(($(FROM) + $(or $(SEEDS),480))) --real

test-stateful: .venv/.installed ## random operations on stored data and rights, compared with models; MINUTES=20 SEED=1
	$(PY) -m tests.stateful --minutes $(or $(MINUTES),20) --seed $(or $(SEED),1) $(ARGS)

test-merges: .venv/.installed ## random pushes, reviews and merges, compared with a model; MINUTES=8 SEED=1 ARGS=--planted
	$(PY) -m tests.stateful.pulls --minutes $(or $(MINUTES),8) --seed $(or $(SEED),1) $(ARGS)

test-nemesis: setup ## ten minutes of faults on real nodes; MINUTES=60 SEED=1 ARGS=--placement
	$(PY) -m tests.longruns.nemesis --minutes $(or $(MINUTES),10) $(if $(SEED),--seed $(SEED)) $(ARGS)

test-farm: setup ## a build farm on three nodes, while an operator works; MINUTES=45 ARGS=--help
	$(PY) -m tests.longruns.farm --minutes $(or $(MINUTES),45) $(if $(SEED),--seed $(SEED)) $(ARGS)

test-crash: setup ## a crash at every step, and power cuts (root); CUTS=500 SEED=1
	$(PY) -m tests.longruns.crash.steps --workers 2
	if [ "$$(id -u)" = 0 ]; then $(PY) -m tests.longruns.crash.powercut --cuts $(or $(CUTS),500) --seed $(or $(SEED),1); fi

test-upgrade: setup ## a rolling upgrade from the latest release under load; RELEASE=CHECKOUT
	$(PY) -m tests.longruns.rolling_upgrade $(RELEASE) $(ARGS)

test-tx-show: setup ## whether tx show names the cause of slow pushes
	$(PY) -m tests.longruns.slow_pushes $(ARGS)

test-transfers: setup ## 300 clients that stall, crawl or hang up, flipped bits and a file of 4 GiB; ARGS=--help
	$(PY) -m tests.longruns.transfers $(ARGS)

test-uploads: setup ## uploads of large files while nodes die and lose disks; ARGS=--bucket
	$(PY) -m tests.longruns.nemesis.standalone.uploads $(ARGS)

test-mirrors: setup clients gitea ## push mirrors to Gitea and to a second cluster, under faults (micromamba); ARGS=--help
	PATH="$$PATH:$(CURDIR)/.venv/gitea/bin" $(PY) -m tests.longruns.mirrors $(ARGS)

test-seaweedfs: setup clients .venv/seaweedfs/bin/weed ## git-lfs and backups with a SeaweedFS bucket (micromamba)
	PATH="$(CURDIR)/.venv/seaweedfs/bin:$$PATH" $(PY) -m tests.longruns.seaweedfs --weed $(CURDIR)/.venv/seaweedfs/bin/weed

test-site-loss: setup .venv/seaweedfs/bin/weed ## lose all hosts, and restore them from a SeaweedFS bucket (Docker, micromamba)
	$(PY) -m tests.longruns.site_loss --weed $(CURDIR)/.venv/seaweedfs/bin/weed

test-proxies: setup backend all-clients .venv/proxies/bin/traefik ## stock git through nginx, HAProxy and Traefik while nodes restart (micromamba)
	$(PY) -m tests.longruns.proxies nginx $(CURDIR)/.venv/proxies/sbin/nginx haproxy $(CURDIR)/.venv/proxies/bin/traefik $(ARGS)

test-network: setup clients network-tools ## five nodes on thin, lossy and broken links (root); ARGS=--list
	$(PY) -m tests.longruns.network $(ARGS)

test-octokit: setup ## GitHub's JavaScript client (npm)
	$(PY) -m tests.longruns.clients.octokit

test-chart: setup .venv/kubernetes/chart ## the Helm chart, on real nodes and on a Kubernetes control plane (micromamba)
	PATH="$(CURDIR)/.venv/kubernetes/bin:$$PATH" $(PY) -m tests.longruns.kubernetes.chart
	PATH="$(CURDIR)/.venv/kubernetes/bin:$$PATH" $(PY) -m tests.longruns.kubernetes.chart_updates .venv/kubernetes/chart

test-pods: setup clients .venv/kubernetes/bin/kubelet .venv/seaweedfs/bin/weed ## kubernetes.md on real pods while clients push (root, Docker, micromamba); ARGS=--help
	@. tools/lib.sh; [ -x /usr/lib/cni/ptp ] && command -v containerd >/dev/null && command -v conntrack >/dev/null || \
		apt_install containerd runc containernetworking-plugins busybox-static iptables conntrack iproute2 openssl
	PATH="$(CURDIR)/.venv/kubernetes/bin:$(CURDIR)/.venv/seaweedfs/bin:$$PATH" $(PY) -m tests.longruns.kubernetes.pods $(ARGS)

bench: setup backend clients gitea ## stock git on a real history, against git http-backend and Gitea; REPOSITORY=PATH ARGS=--help
	$(PY) -m bench.real $(if $(REPOSITORY),--repository '$(REPOSITORY)') $(ARGS)

bench-ceiling bench-everyday bench-fleet bench-github_api bench-large bench-moving_in bench-pulls bench-review: gitea
bench-fleet: .venv/seaweedfs/bin/weed
bench-%: setup ## a benchmark in bench/, such as bench-names; ARGS=--help
	PATH="$$PATH:$(CURDIR)/.venv/gitea/bin:$(CURDIR)/.venv/seaweedfs/bin" $(PY) -m bench.$* $(ARGS)

generate-images: browser
generate-%: setup ## a generated part of docs/, such as generate-openapi or generate-images
	$(PY) -m tools.generate.$*

fixtures: setup clients ## record a release's compatibility fixtures; RELEASE=COMMIT CHECKOUT=PATH
	$(PY) -m tests.compatibility.record $(RELEASE) $(CHECKOUT)

images: ## substitutes for the container images, from Debian's packages (root, micromamba)
	@tools/images

setup: system .venv/.installed ## git, rabbitmq-server if permitted, .venv with locked dependencies

test-tools: setup watchers browser backend all-clients gh gitea terraform oidc semantic-release ci-tools envoy mail-servers

system:
	@tools/system

watchers: system
	@tools/watchers

backend: system
	@tools/backend

clients: system
	@tools/clients

network-tools: system
	@. tools/lib.sh; for program in tc nft dnsmasq sysctl; do PATH="$$PATH:/usr/sbin:/sbin" command -v $$program >/dev/null || \
		{ apt_install iproute2 nftables dnsmasq-base procps; exit; }; done

all-clients: system .venv/.installed
	@tools/clients all

gh gitea mailpit terraform semantic-release ci-tools envoy mail-servers: .venv/.installed
	@tools/$@

oidc: system .venv/.installed
	@tools/browser oidc

browser: system
	@tools/browser

.venv/.installed: requirements.lock pyproject.toml tools/venv
	@tools/venv

CONDA = micromamba create --quiet --yes --channel conda-forge --prefix $(CURDIR)/.venv

.venv/seaweedfs/bin/weed: | .venv/.installed
	$(CONDA)/seaweedfs seaweedfs age rclone

.venv/proxies/bin/traefik: | .venv/.installed
	$(CONDA)/proxies nginx traefik

# Later kubelets refuse cgroup v1.
.venv/kubernetes/bin/kubelet: | .venv/.installed
	$(CONDA)/kubernetes kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 kubernetes-helm etcd coredns pip

# The chart of release 0.3.0, for the test of an upgrade from it.
.venv/kubernetes/chart: | .venv/kubernetes/bin/kubelet
	$(@D)/bin/pip install --quiet kubernetes-validate
	git archive 0252c061 chart | tar -xC $(@D)

LOCK = uv pip compile --universal --generate-hashes --python-version 3.15 --no-header --no-annotate

lock: ## the lock files anew from pyproject.toml (needs uv): all, and of that what the image runs and is built with
	$(LOCK) pyproject.toml --group dev -o requirements.lock
	$(LOCK) pyproject.toml -c requirements.lock -o requirements-runtime.lock
	$(LOCK) --group pyproject.toml:build -c requirements.lock -o requirements-build.lock

clean: ## remove .venv and caches; a cluster stays
	rm -rf .venv .venv.lock .proofs .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
