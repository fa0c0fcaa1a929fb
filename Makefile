# `make` lists the targets. You need only Python 3.11 or newer and make.
# PYTHON chooses the interpreter (make demo PYTHON=python3.12).
# ARGS is passed to pytest (make test ARGS="-k plan", or ARGS=tests/fast/checkers).

PYTHON ?= python3
ARGS ?=
ONLY ?= *

VENV := .venv
BIN := $(VENV)/bin
# Use the virtual environment's pip, or the system's pip if the environment has none.
PIP = $(shell test -e $(BIN)/pip && echo $(BIN)/python -m pip || echo $(PYTHON) -m pip --python $(BIN)/python) \
	--disable-pip-version-check --no-input
# Install only wheels with a locked hash, so nothing is compiled and nothing unpinned is fetched.
# The locks are complete. Without --no-deps, an older pip takes `markdown-it-py[linkify]` for an unpinned package.
INSTALL = $(PIP) install --quiet --require-hashes --only-binary :all: --no-deps
COMPILE := $(BIN)/uv pip compile --quiet --no-config --system-certs --no-emit-index-url \
	--universal --fork-strategy fewest --python-version 3.11 --generate-hashes --custom-compile-command "make lock"
# `make lock` fails if a locked package has no wheel for one of these. Then limit its version in pyproject.toml.
LOCK_PLATFORMS := x86_64-manylinux_2_28 aarch64-manylinux_2_28 x86_64-apple-darwin aarch64-apple-darwin
LOCK_PYTHONS := 3.11 3.12 3.13

# `make test` installs only these of the extra `dev`, to avoid installing the linters and the browser's driver.
FOR_FAST_TESTS := hypothesis pytest pytest-xdist

# Hundreds of tests start a process. Without the bytecode cache, each of them would compile everything again.
unexport PYTHONDONTWRITEBYTECODE

# The order of a set of strings is the same in every process, so that all of them collect the same tests.
# Each target prints its slowest tests, and records the duration of every test.
PYTEST = env PYTHONHASHSEED=0 $(BIN)/python -m pytest --no-fold-skipped --durations 5 --junit-xml build/durations/$@.xml

# `make test-core` adds a condition to the marks that each of its targets selects.
AND_MARKS :=

.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.PHONY: help setup demo lint format type bench mutants torture docs reference pictures dist lock clean develop
.PHONY: test test-core test-all test-slow test-system test-clusters test-browser test-real-time test-simulations
.PHONY: slow-beside-system simulations-beside-real-time

# Targets run one after another, even with -j. The exceptions are those that IN_PARALLEL starts.
IN_PARALLEL = --no-print-directory --jobs 2 $(if $(filter output-sync,$(.FEATURES)),--output-sync) SIDE_BY_SIDE=1
ifndef SIDE_BY_SIDE
.NOTPARALLEL:
endif

# A stage that fails does not hide the results of the later ones.
ifneq ($(filter test-all,$(MAKECMDGOALS)),)
MAKEFLAGS += --keep-going
endif

help: ## print the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-15s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

setup: $(VENV)/.installed ## create .venv with splitbrain and the packages of requirements.lock

demo: setup ## run two simulated tests: one is valid, one finds a violation
	@$(BIN)/splitbrain demo

test: $(VENV)/.testing ## the fast tests and the doctests, on all cores: about three minutes on two
	$(PYTEST) -o testpaths=tests/fast -n auto --dist worksteal $(ARGS)

test-core: develop ## the slow and system tests without the mark extended
	@$(MAKE) --no-print-directory --keep-going slow-beside-system test-real-time AND_MARKS="and not extended" SIMULATIONS=

# make runs a target only once, so `make test test-all` repeats no test.
test-all: test lint type slow-beside-system simulations-beside-real-time ## the fast tests, lint, types, and all slow and system tests: over an hour on two cores

lint: develop ## ruff: rules and layout; import-linter: who may import whom
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/lint-imports --no-logo

type: develop ## mypy --strict over all packages
	$(BIN)/mypy

test-slow: develop ## tests with processes, sockets or many cases
	nice $(PYTEST) -o testpaths=tests/slow -m "not real_time $(AND_MARKS)" -n auto --dist worksteal $(LEFT_FOR_LATER) $(ARGS)

# The tests of a file share a cluster, and two clusters at a time are enough for two cores. The browser comes after them.
test-system: develop ## tests with containers or a browser; skipped by name where there are none
	@$(MAKE) --no-print-directory --keep-going test-clusters test-browser SIDE_BY_SIDE=

test-clusters: develop
	$(PYTEST) -o testpaths=tests/system -m "not real_time and not browser $(AND_MARKS)" -n 2 --dist loadfile $(ARGS)

test-browser: develop
	$(PYTEST) -o testpaths=tests/system -m "not real_time and browser $(AND_MARKS)" $(ARGS)

test-real-time: develop ## the slow and system tests that depend on real time, one by one
	$(PYTEST) -o testpaths="tests/slow tests/system" -m "real_time $(AND_MARKS)" $(ARGS)

# System tests mostly wait, so the slow tests use the CPU meanwhile, at a low priority.
slow-beside-system: develop
	@echo "The slow tests and the system tests run in parallel; each prints its results when it is done."
	@$(MAKE) $(IN_PARALLEL) test-slow test-system LEFT_FOR_LATER="$(addprefix --ignore=,$(SIMULATIONS))"

# Real-time tests mostly wait too, but need a core immediately. So one process runs alongside, at the lowest priority.
SIMULATIONS := tests/slow/system_under_test/leader_follower tests/slow/workloads
simulations-beside-real-time: develop
	@$(MAKE) $(IN_PARALLEL) test-simulations test-real-time

test-simulations: develop
	nice -n 19 $(PYTEST) -o testpaths="$(SIMULATIONS)" -m "not real_time" $(ARGS)

format: develop ## format the code, and fix what ruff can fix
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

# These need arguments, or are the servers that a benchmark starts.
NOT_IN_BENCH := benchmarks/mutation/% benchmarks/findings/% benchmarks/runs/fault_%.py benchmarks/runs/mongodb_rollback.py
bench: develop ## measure: the programs in benchmarks/, one after another (ONLY=checkers: those in that directory)
	@set -e; for file in $(filter-out $(NOT_IN_BENCH),$(sort $(wildcard benchmarks/$(ONLY)/[a-z]*.py))); do \
		echo "== $$file"; $(BIN)/python "$$file"; \
	done

mutants: develop ## mutation testing: a random sample of the code that can change a verdict (ARGS=--help)
	env PYTHONHASHSEED=0 $(BIN)/python benchmarks/mutation/mutants.py $(ARGS)

torture: develop ## the tests marked torture: the same properties, on far more random cases
	SPLITBRAIN_TORTURE=1 $(PYTEST) -m torture $(ARGS)

docs: develop ## build the site into build/site; a broken link is an error
	$(BIN)/sphinx-build --conf-dir docs --doctree-dir build/doctrees --fresh-env --fail-on-warning --quiet . build/site
	@echo "Open build/site/index.html"

reference: setup ## generate the reference pages and schemas from the code
	$(BIN)/python docs/reference/make.py
	$(BIN)/python docs/reference/schemas.py verdict > docs/reference/verdict.schema.json
	$(BIN)/python docs/reference/schemas.py counterexample > docs/reference/counterexample.schema.json

pictures: develop ## take the screenshots of the README and the tutorial from real runs (ONLY=demo); needs Chromium
	PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python docs/images/make.py "$(ONLY)"

dist: setup ## build the wheel and the source archive into dist/
	rm -rf dist
	$(BIN)/python -c 'import setuptools.build_meta as backend; backend.build_sdist("dist")'
	$(PIP) wheel --quiet --no-build-isolation --no-deps --wheel-dir dist dist/*.tar.gz
	@# Python would read its entry points from this directory, even after they have changed.
	rm -rf splitbrain.egg-info

lock: develop ## update the lock files from pyproject.toml, keeping versions if possible (LOCK=--upgrade upgrades all)
	@$(BIN)/python -c 'import tomllib; print(*tomllib.load(open("pyproject.toml", "rb"))["build-system"]["requires"], sep="\n")' \
		| $(COMPILE) $(LOCK) --extra products --output-file requirements.lock pyproject.toml -
	@$(COMPILE) $(LOCK) --extra dev --constraint requirements.lock --output-file requirements-dev.lock pyproject.toml
	@printf '%s\n' $(FOR_FAST_TESTS) | $(COMPILE) --constraint requirements-dev.lock --output-file requirements-test.lock -
	@set -e; for platform in $(LOCK_PLATFORMS); do for python in $(LOCK_PYTHONS); do \
		echo "Checking the wheels for $$platform, Python $$python"; \
		$(BIN)/uv pip install --quiet --no-config --system-certs --dry-run --reinstall --python $(BIN)/python \
			--python-platform $$platform --python-version $$python --require-hashes --only-binary :all: \
			-r requirements.lock -r requirements-dev.lock; \
	done; done

clean: ## remove build products and .venv, but not the runs in store/
	rm -rf $(VENV) build dist *.egg-info .mypy_cache .ruff_cache .import_linter_cache .pytest_cache .hypothesis
	find . -name __pycache__ -type d -prune -exec rm -rf {} +

# The files below are stamps: each says that its step was done after its inputs last changed.

develop: $(VENV)/.developing

# If an upgrade removed the interpreter, this link dangles and counts as missing, so the environment is recreated.
# Debian ships ensurepip separately. Without it, the environment gets no pip, and the system's pip is used.
$(BIN)/python:
	@command -v $(PYTHON) >/dev/null || { echo "splitbrain needs Python 3.11 or newer, and there is no '$(PYTHON)'; name another with: make PYTHON=/path/to/python3"; exit 1; }
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || { echo "splitbrain needs Python 3.11 or newer, and '$(PYTHON)' is $$($(PYTHON) --version 2>&1); name another with: make PYTHON=python3.12"; exit 1; }
	@if $(PYTHON) -c 'import venv, ensurepip' 2>/dev/null; then $(PYTHON) -m venv --clear $(VENV); \
	elif $(PYTHON) -c 'import venv' 2>/dev/null && $(PYTHON) -m pip --python $(PYTHON) --version >/dev/null 2>&1; then \
		$(PYTHON) -m venv --clear --without-pip $(VENV); \
	else echo "'$(PYTHON)' can neither make a virtual environment with pip in it nor has it a pip of its own; on Debian and Ubuntu: apt install python3-venv"; exit 1; \
	fi || { rm -rf $(VENV); exit 1; }

$(VENV)/.locked: requirements.lock $(BIN)/python
	@echo "Installing what requirements.lock names into $(VENV)"
	@$(INSTALL) -r requirements.lock
	@touch $@

$(VENV)/.installed: pyproject.toml $(VENV)/.locked
	@$(PIP) install --quiet --no-build-isolation --no-deps --editable .
	@touch $@

$(VENV)/.testing: requirements-test.lock $(VENV)/.installed
	@echo "Installing what requirements-test.lock names into $(VENV)"
	@$(INSTALL) -r requirements-test.lock
	@touch $@

$(VENV)/.developing: requirements-dev.lock $(VENV)/.installed
	@echo "Installing what requirements-dev.lock names into $(VENV)"
	@$(INSTALL) -r requirements-dev.lock
	@touch $@
