# Needs python3 (3.11 or newer) with pip, and make. Everything else comes into .venv at first use.

.DEFAULT_GOAL := help
.PHONY: help test test-long test-variants test-oldest release-check lint types docs reference pictures demo admin proof soak mutants sql test-matrix test-celery test-products bench bench-peers clean rebuild

VENV := .venv
PY := $(VENV)/bin/python
PEERS := .peers
ARGS ?=
# Each test process starts its own PostgreSQL. They cannot share the one that DATABASE_URL names.
JOBS ?= $(if $(DATABASE_URL),0,$(PROCESSES))
PROCESSES = auto
CORES = $$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)
# Slow tests often wait for a worker, so they get more processes than there are cores. Whole deployments wait most.
test-long: PROCESSES = $$(($(CORES) + 1))
test-variants: PROCESSES = $$(($(CORES) + 2))
PARALLEL = --numprocesses=$(JOBS) --maxprocesses=8
PYTEST = $(PY) -m pytest --timeout=1200 $(PARALLEL) $(if $(SHUFFLE),--shuffle=$(SHUFFLE))

export PIP_DISABLE_PIP_VERSION_CHECK := 1
export PIP_NO_INPUT := 1
export PIP_REQUIRE_VIRTUALENV := 0
export PIP_USER := 0
export PATH := $(PATH):$(CURDIR)/.cache/bin
export NO_MKDOCS_2_WARNING := 1
unexport PYTHONHOME PYTHONPATH
# Container images often set this. Each process that a test starts would then compile the package again.
unexport PYTHONDONTWRITEBYTECODE

# The newest Python that really runs (a version manager's stand-in may exist and fail), better one that can make a
# virtual environment by itself. Set PYTHON to choose another.
define FIND_PYTHON
pyenv=$$(pyenv root 2>/dev/null); second=; \
for v in 3.15 3.14 3.13 3.12 3.11 3; do \
  for p in "$$(command -v python$$v)" "$$pyenv"/versions/$$v.*/bin/python$$v; do \
    [ -x "$$p" ] && "$$p" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null || continue; \
    "$$p" -c 'import venv, ensurepip' 2>/dev/null && echo "$$p" && exit; \
    second=$${second:-$$p}; \
  done; \
done; echo "$$second"
endef
# .ci/install may have fetched a faster one.
PYTHON ?= $(or $(wildcard $(CURDIR)/.cache/python/bin/python),$(shell $(FIND_PYTHON)))

# A .venv of another folder, or one whose Python is gone, must not be trusted.
ifneq ($(CURDIR),$(shell $(PY) -c '' 2>/dev/null && cat $(VENV)/.stamp 2>/dev/null))
$(VENV)/.stamp: rebuild
endif

help: ## Show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-17s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

test: $(VENV)/.stamp ## Run the fast tests (ARGS="path" or ARGS="-k name" selects; SHUFFLE=seed)
	@$(PYTEST) --dist=worksteal -m 'not slow' $(ARGS)

test-long: $(VENV)/.browser $(VENV)/.types ## Run the slow tests of CI, or with ARGS="path" those of that path
	@$(PYTEST) --dist=loadfile -m 'slow and not variant' $(ARGS)

test-variants: $(VENV)/.browser $(VENV)/.types ## Run the slow tests that CI leaves to the release check
	@$(PYTEST) --dist=worksteal -m variant $(ARGS)

test-oldest: $(VENV)/.stamp ## Run real workers on the oldest supported versions
	@$(PY) -m tests.long.matrix --oldest $(ARGS)

release-check: ## Run what a release needs beyond .ci/run; it skips what has passed (PART=name)
	@.ci/install --release
	@$(MAKE) -s $(VENV)/.stamp
	@$(PY) -m tests.long.release $(if $(PART),--part $(PART))

lint: $(VENV)/.lint ## Check style, format and import direction
	@$(PY) -m ruff check .
	@$(PY) -m ruff format --check .
	@$(VENV)/bin/lint-imports --no-logo

types: $(VENV)/.types ## Check the types with mypy
	@$(PY) -m mypy

docs: $(VENV)/.docs ## Build the documentation site into build/docs (SERVE=1: serve it)
	@$(PY) -m mkdocs $(if $(SERVE),serve,build) $(ARGS)

reference: $(VENV)/.lint ## Write the manual's signatures and its tables of findings and metrics
	@$(PY) -m tests.docs.reference

pictures: $(VENV)/.browser ## Take the pictures of the admin in docs/pictures (needs Chromium)
	@$(PY) -m tests.admin.browser.pictures $(ARGS)

demo: $(VENV)/.stamp ## Watch tenants share two workers
	@$(PY) -m example_project.demo $(ARGS)

admin: $(VENV)/.stamp ## Serve the example site with its admin
	@$(PY) -m example_project.devserver $(ARGS)

proof: $(VENV)/.stamp ## Prove it: every part, or PART=name (QUICK=1: a sample)
	@$(PY) -m tests.long.proof $(if $(QUICK),--quick) $(if $(PART),--part $(PART)) $(ARGS)

soak: $(VENV)/.stamp ## Use every feature at once under kills, restarts and moves (SEED=n, SECONDS=300)
	@$(PY) -m tests.long.soak $(if $(SEED),--seed $(SEED)) $(if $(SECONDS),--seconds $(SECONDS)) $(ARGS)

mutants: $(VENV)/.stamp ## Break each rule once and see that a test notices
	@$(PY) -m tests.long.mutants $(ARGS)

sql: $(VENV)/.stamp ## Update tests/sql/schema.sql
	@$(PY) -m tests.support.db.snapshot $(ARGS)

test-matrix: $(VENV)/.stamp ## Run a slice of the tests on other versions of Python, Django and PostgreSQL
	@$(PY) -m tests.long.matrix $(ARGS)

test-celery: $(VENV)/.stamp ## Run Celery's own tests of tasks and canvas (needs redis-server; VERSION=5.6.3)
	@$(PY) -m tests.long.celery.upstream $(if $(VERSION),--version $(VERSION)) $(ARGS)

test-products: $(VENV)/.stamp ## Switch pretalx, pretix and Weblate from Celery by the guide (needs redis-server)
	@$(PY) -m tests.long.celery.products $(ARGS)

bench: $(VENV)/.stamp ## Measure speed beside the last release (about two hours; QUICK=1: a short trial)
	@$(PY) -m tests.benchmarks $(if $(QUICK),--scale 0.1) $(ARGS)

bench-peers: $(PEERS)/.stamp ## Measure speed beside other queues (about an hour)
	@$(PY) -m tests.benchmarks --peers $(if $(QUICK),--scale 0.1) $(ARGS)

clean: ## Remove what the other targets made
	@rm -rf .venv .venv.boot .peers .matrix .cache .postgres .proof build dist .hypothesis .import_linter_cache .mypy_cache .pytest_cache .ruff_cache
	@find . -name __pycache__ -not -path './.git/*' -prune -exec rm -rf {} +

$(VENV)/.stamp: pyproject.toml
	@set -e; python='$(PYTHON)'; \
	[ -n "$$python" ] || { echo 'tenantfair needs Python 3.11 or newer, and none was found.' >&2; exit 1; }; \
	echo "Making $(VENV) with $$("$$python" -V), one moment ..."; \
	rm -f $(VENV)/.stamp $(VENV)/.lint $(VENV)/.types $(VENV)/.docs $(VENV)/.browser; \
	if ! "$$python" -m venv --clear $(VENV) >/dev/null 2>&1; then \
	  pip="$$python"; "$$pip" -m pip --version >/dev/null 2>&1 || pip=python3; \
	  "$$pip" -m pip install -qq --upgrade --target .venv.boot virtualenv; \
	  PYTHONPATH=.venv.boot "$$pip" -m virtualenv --quiet --clear --python "$$python" $(VENV); \
	  rm -rf .venv.boot; \
	fi; \
	$(PY) -m pip install -qq --upgrade 'pip>=25.1'; \
	$(PY) -m pip install -qq --editable . --group test; \
	$(PY) -m pip install -qq --no-deps --group test-no-deps; \
	$(PY) -c 'import django; print("Ready: Django", django.__version__)'; \
	echo '$(CURDIR)' > $@

# Other products have dependencies of their own, so they get an environment of their own.
$(PEERS)/.stamp: tests/benchmarks/peers.txt | $(VENV)/.stamp
	@$(PY) -m venv --clear $(PEERS)
	@$(PEERS)/bin/python -m pip install -qq -r tests/benchmarks/peers.txt
	@touch $@

$(VENV)/.lint $(VENV)/.types $(VENV)/.docs $(VENV)/.browser: $(VENV)/.%: $(VENV)/.stamp
	@$(PY) -m pip install -qq --group $*
	@touch $@
