# `make` lists the targets. You need only Python 3.11 or newer and make.
# PYTHON chooses the interpreter (make demo PYTHON=python3.12); ARGS is handed on to pytest (make test ARGS="-k plan").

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

# Hundreds of tests start a process. Without the bytecode cache, each of them would compile everything again.
unexport PYTHONDONTWRITEBYTECODE

# The order of a set of strings is the same in every process, so that all of them collect the same tests.
PYTEST := PYTHONHASHSEED=0 $(BIN)/python -m pytest --no-fold-skipped

.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.NOTPARALLEL:
.PHONY: help setup demo test lint format type bench torture pictures lock clean develop

help: ## print the targets
	@awk -F ':.*## ' '/^[a-z]+:.*## / { printf "make %-8s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

setup: $(VENV)/.installed ## create .venv with splitbrain and the packages of requirements.lock

demo: setup ## make two simulated runs: one is valid, one finds a violation
	@$(BIN)/splitbrain demo

test: develop ## the fast tests
	$(PYTEST) tests/fast -n auto $(ARGS)

lint: develop ## ruff: rules and layout
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .

format: develop ## format the code, and fix what ruff can fix
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

type: develop ## mypy --strict over the five packages
	$(BIN)/mypy

bench: develop ## measure: the programs in benchmarks/, one after another (ONLY=checkers: those in that folder)
	@set -e; for file in $(sort $(wildcard benchmarks/$(ONLY)/[a-z]*.py)); do \
		echo "== $$file"; $(BIN)/python "$$file"; \
	done

torture: develop ## the tests marked torture: the same laws, on far more random cases
	SPLITBRAIN_TORTURE=1 $(PYTEST) -m torture $(ARGS)

pictures: develop ## take the pictures of the README from the page of a real run; needs Chromium
	PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python docs/images/make.py

lock: develop ## update both lock files from pyproject.toml, keeping versions if possible (LOCK=--upgrade upgrades all)
	@$(BIN)/python -c 'import tomllib; print(*tomllib.load(open("pyproject.toml", "rb"))["build-system"]["requires"], sep="\n")' \
		| $(COMPILE) $(LOCK) --extra products --output-file requirements.lock pyproject.toml -
	@$(COMPILE) $(LOCK) --extra dev --constraint requirements.lock --output-file requirements-dev.lock pyproject.toml

clean: ## remove what the targets made, .venv too; store/ with the runs stays
	rm -rf $(VENV) build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis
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

$(VENV)/.developing: requirements-dev.lock $(VENV)/.installed
	@echo "Installing what requirements-dev.lock names into $(VENV)"
	@$(INSTALL) -r requirements-dev.lock
	@touch $@
