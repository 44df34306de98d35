# KVQL's chores. A fresh machine needs Python 3.11 (or newer) and make; everything else comes into .venv from the lock.
SHELL := /bin/sh
.DEFAULT_GOAL := help

PYTHON ?= $(shell for p in python3.11 python3 python3.12 python3.13 python; do \
	if $$p -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; then echo $$p; break; fi; done)
VENV := .venv
RUN := $(VENV)/bin/python
RUN_STAMP := $(VENV)/.installed
RUN_LOCK := requirements/run.txt
STAMP := $(VENV)/.installed-dev
LOCK := requirements/dev.txt
DOCS_STAMP := $(VENV)/.installed-docs
DOCS_LOCK := requirements/docs.txt

# how many pytest workers: for two cores, and more for the long tests, which often wait
WORKERS ?= $(if $(filter test,$@),2,4)
ROW ?= page
N ?= 20000
ROUNDS ?= 500
SECONDS ?= 1800

# without the compiled files of tests and of changed modules, each process compiles them again
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help install shell cluster cluster-down shards shards-edge shards-down edge edge-down test test-long test-all test-changed times check check-release check-types check-others format proto grammar sync reference docs pictures console check-console golden bench twin fuzz logictest soak soak-kill mutants examples lock dist clean

help: ## Show this list
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## (.*)/  make \1\t\2/' | expand -t 20

PIP := $(RUN) -m pip install --quiet --disable-pip-version-check

# what KVQL needs to run; pip removes the tool that builds the package again
$(RUN_STAMP): $(RUN_LOCK) pyproject.toml
	@if [ -z "$(PYTHON)" ]; then echo "kvql needs Python 3.11 or newer; install it, or say make PYTHON=/path/to/python" >&2; exit 1; fi
	@echo "making .venv with $(PYTHON) from $(RUN_LOCK)" >&2
	@[ -x $(RUN) ] || $(PYTHON) -m venv $(VENV)
	@$(PIP) --require-hashes -r $(RUN_LOCK)
	@$(PIP) --no-deps -e .
	@$(RUN) -m compileall -q kvql server shell # where PYTHONDONTWRITEBYTECODE is set, each start would compile them anew
	@touch $@

$(STAMP): $(LOCK) | $(RUN_STAMP)
	@echo "adding the tools for development from $(LOCK): once, a minute or two" >&2
	@$(PIP) --no-compile --require-hashes -r $(LOCK) # most of their modules are never imported
	@touch $@

$(DOCS_STAMP): $(DOCS_LOCK) | $(RUN_STAMP)
	@$(PIP) --no-compile --require-hashes -r $(DOCS_LOCK)
	@touch $@

install: $(STAMP) ## Create .venv with the development tools (other targets do this when they need to)

shell: $(RUN_STAMP) ## Start a local server on ./data and open a shell connected to it; also accepts piped input
	@$(RUN) tools/dev_shell.py

cluster: $(RUN_STAMP) ## Start a local cluster of three servers that share a store in etcd
	@$(RUN) tools/cluster.py up

cluster-down: $(RUN_STAMP) ## Stop the etcd cluster
	@$(RUN) tools/cluster.py down

shards: $(STAMP) ## Start two local servers that share a store in a MongoDB cluster with two shards
	@$(RUN) -m tools.shards up

shards-edge: $(STAMP) ## Add gateways, memcached and nginx in front of the MongoDB cluster
	@$(RUN) -m tools.shards edge

shards-down: $(STAMP) ## Stop the MongoDB cluster
	@$(RUN) -m tools.shards down

edge: $(STAMP) ## Start a local server with gateways, memcached and nginx in front of it
	@$(RUN) tools/edge.py up

edge-down: $(STAMP) ## Stop the processes that "make edge" started
	@$(RUN) tools/edge.py down

# tests/scheduling.py shares the tests among the workers
# if a worker is lost, end the run: pytest-xdist 3.8 would wait forever for the tests of a new one
TESTS = $(RUN) -m pytest -q -n $(WORKERS) --max-worker-restart 0

test: $(STAMP) ## Run the quick tests (about twelve minutes on two cores; needs neither root nor other servers)
	@$(TESTS) -m 'not long' $(PYTEST)

test-long: $(STAMP) ## Run the slow tests and those that need root, etcd, Redis, nginx or another program; ROTATION= repeats the selection from a CI run
	@$(TESTS) -m long $(if $(ROTATION),--rotation=$(ROTATION)) $(if $(BASE),--base=$(BASE)) $(PYTEST)

test-all: $(STAMP) ## Run every test, as required before a release; PYTEST= passes paths or options to pytest
	@$(TESTS) $(PYTEST)

test-changed: $(STAMP) ## Run all tests for the packages that have changed since BASE (default: HEAD~), including uncommitted changes
	@tests=$$($(RUN) -m tests.changed $(BASE)) || exit; \
	if [ -z "$$tests" ]; then echo "no package has changed"; else echo "running: $$tests"; $(TESTS) $$tests $(PYTEST); fi

times: $(STAMP) ## Run the tests (all, or those in PYTEST=) and save their durations in tests/times.txt, which is used to select the quick tests and the CI rotation
	@$(TESTS) $(PYTEST) --times=build/times/recorded.jsonl
	@$(RUN) -m tests.recorded build/times/recorded.jsonl

check: $(STAMP) ## Check formatting, lint, types, import layers, generated files, golden test coverage and project conventions
	@$(MAKE) --no-print-directory --jobs=2 check-types check-others

check-release: $(STAMP) ## Check that the data of every release opens, and that the last release's documented examples still run; OPTIONS=data or examples runs one part (needs the git history)
	@$(RUN) -m tests.release $(OPTIONS)

check-types: $(STAMP)
	@$(RUN) -m mypy

check-others: $(STAMP)
	@$(RUN) -m ruff format --check --quiet . || { echo "run: make format" >&2; exit 1; }
	@$(RUN) -m ruff check --quiet .
	@out=$$($(VENV)/bin/lint-imports --no-cache) || { echo "$$out" | tail -n 40; exit 1; }
	@$(RUN) tools/make_proto.py --check
	@$(RUN) tools/check_wire.py
	@$(RUN) tools/make_grammar.py --check
	@$(RUN) tools/make_sync.py --check
	@$(RUN) tools/make_types.py --check
	@$(RUN) tools/make_reference.py --check
	@$(RUN) tools/make_settings.py --check
	@$(RUN) tools/golden_coverage.py
	@$(RUN) tools/golden_rules.py
	@out=$$($(RUN) -m pytest -q --noconftest tests/project/test_house_rules.py tests/project/test_message_text.py) || { echo "$$out"; exit 1; }

format: $(STAMP) ## Format the code with ruff, and apply its automatic fixes
	@$(RUN) -m ruff format --quiet .
	@$(RUN) -m ruff check --quiet --fix .

proto: $(STAMP) ## Regenerate kvql/v1 from proto/
	@$(RUN) tools/make_proto.py

grammar: $(STAMP) ## Regenerate the parser tables in kvql/_gen from grammar/kvql.lark
	@$(RUN) tools/make_grammar.py

sync: $(STAMP) ## Regenerate the synchronous API (kvql/_sync) from the asynchronous one (kvql/_async)
	@$(RUN) tools/make_sync.py

reference: $(STAMP) ## Regenerate docs/reference from the grammar, the examples, and the definitions of functions, types and settings
	@$(RUN) tools/make_types.py
	@$(RUN) tools/make_reference.py
	@$(RUN) tools/make_settings.py

docs: $(DOCS_STAMP) ## Build the manual as a searchable website in build/docs; fails if a link is broken
	@$(RUN) -m sphinx --quiet --fresh-env --fail-on-warning --doctree-dir build/doctrees docs build/docs
	@echo "open build/docs/index.html"

pictures: $(STAMP) ## Retake the screenshots in docs with a real shell and browser; review them afterwards
	@$(RUN) tools/make_pictures.py
	@$(RUN) -m tests.server.frontends.http.console.picture docs/pictures/console.png
	@$(RUN) -m tests.server.frontends.http.console.review_picture docs/pictures/review.png

CONSOLE_TOOLS := tools/console/node_modules/.package-lock.json

$(CONSOLE_TOOLS): tools/console/package-lock.json
	@npm ci --silent --prefix tools/console

console: $(CONSOLE_TOOLS) ## Format the web console's JavaScript and bundle CodeMirror for it (needs npm)
	@cd tools/console && npm run --silent build && npm run --silent format

check-console: $(CONSOLE_TOOLS) ## Check the web console's formatting and lint, and that its bundle is up to date (needs npm)
	@cd tools/console && npm run --silent check

golden: $(STAMP) ## Regenerate the expected output in tests/golden and tests/shell/sessions; review the diff afterwards
	@$(RUN) -m pytest -q tests/golden/test_golden.py::test_in_a_folder tests/golden/test_golden.py::test_on_a_server \
		tests/shell/test_sessions.py --golden-rewrite -p no:xdist
	@git --no-pager diff --stat -- tests/golden tests/shell/sessions || true

bench: $(STAMP) ## Run benchmarks and update docs/reference/benchmarks.md; ROW=page (the default) runs those on that page, ROW=all runs every one, or use names from bench/__main__.py
	@$(RUN) -m bench $(ROW)

twin: $(STAMP) ## Run N=20000 random statements and compare the results with PostgreSQL and jq, and across protocols and execution paths; SEED= repeats a run, and FOCUS=queries, crossing, own, roads or documents runs one part
	@$(if $(filter own crossing roads documents,$(FOCUS)),true,$(RUN) -m tests.twin --count $(N) $(if $(SEED),--seed $(SEED)) $(if $(FOCUS),--focus $(FOCUS)))
	@$(if $(filter-out crossing,$(FOCUS)),true,$(RUN) -m tests.twin.crossing --count $(N) $(if $(SEED),--seed $(SEED)))
	@$(if $(filter-out roads,$(FOCUS)),true,$(RUN) -m tests.twin.roads --count $(N) $(if $(SEED),--seed $(SEED)))
	@$(if $(filter-out documents,$(FOCUS)),true,$(RUN) -m tests.twin.documents --count $(N) $(if $(SEED),--seed $(SEED)))
	@$(if $(filter-out own,$(FOCUS)),true,$(RUN) -m tests.twin --own --count $(N) $(if $(SEED),--seed $(SEED)))

fuzz: $(STAMP) ## Fuzz with N=20000 mutated statements and protocol messages; SEED= repeats a run
	@$(RUN) -m tests.fuzz $(N) $(if $(SEED),--seed $(SEED))

logictest: $(STAMP) ## Run the sqllogictest files or folders in FILES=; MOST=500 takes a sample from each file, and SHOW=1 prints the failures
	@$(RUN) tools/logictest.py $(if $(MOST),--most $(MOST)) $(if $(SHOW),--show) $(FILES)

soak: $(STAMP) ## Run the randomised stress tests for SECONDS=1800 and print their seeds; SEED= repeats a run, and ONLY= selects one test
	@$(RUN) -m tools.soak --seconds $(SECONDS) $(if $(SEED),--seed $(SEED)) $(if $(ONLY),--only $(ONLY))

mutants: $(STAMP) ## Inject each bug from tests/server/engines/mutants.py into the storage engine, and check that the tests catch it
	@$(RUN) -m tests.server.engines.mutants

soak-kill: $(STAMP) ## Use kill -9 ROUNDS=500 times while four clients are writing, and check for lost or spurious writes
	@$(RUN) tools/soak_kill.py --rounds $(ROUNDS)

examples: $(STAMP) ## Regenerate examples/unicode.kvql, examples/manifest.kvql and examples/orders.csv
	@$(RUN) examples/make_orders.py examples/orders.csv
	@$(RUN) examples/make_unicode.py examples/unicode.kvql
	@$(RUN) examples/make_manifest.py examples/manifest.kvql

# the release of grpcio-tools that has the lowest protobuf version that pyproject.toml allows
GENERATOR := 1.73.1
COMPILE = $(VENV)/bin/uv pip compile pyproject.toml --universal --python-version 3.11 --generate-hashes --no-header \
	--no-emit-index-url --no-emit-find-links --quiet

lock: $(STAMP) ## Regenerate the lock files in requirements/ from pyproject.toml, upgrading the dependencies
	@$(COMPILE) --extra dev --extra bench --upgrade -o $(LOCK)
	@$(COMPILE) --constraint $(LOCK) --no-annotate --upgrade -o $(RUN_LOCK)
	@$(COMPILE) --extra docs --constraint $(LOCK) --no-annotate --upgrade -o $(DOCS_LOCK)
	@echo 'grpcio-tools==$(GENERATOR)' | $(subst pyproject.toml,-,$(COMPILE)) --no-deps --no-annotate -o requirements/proto.txt

dist: $(STAMP) ## Build the wheel and the source distribution in dist/
	@$(RUN) -m build --no-isolation --outdir dist . >/dev/null && ls dist

clean: ## Delete .venv, build output and caches, but keep ./data and ./certs
	@rm -rf $(VENV) dist build .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache *.egg-info
	@find . -name __pycache__ -type d -prune -exec rm -rf {} +
