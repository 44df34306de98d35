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

help: ## this list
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

install: $(STAMP) ## make .venv with the tools for development (the other targets do it by themselves)

shell: $(RUN_STAMP) ## a shell against a server of your own on ./data; piped input works too
	@$(RUN) tools/dev_shell.py

cluster: $(RUN_STAMP) ## three servers with one store in etcd, on this machine
	@$(RUN) tools/cluster.py up

cluster-down: $(RUN_STAMP) ## stop them
	@$(RUN) tools/cluster.py down

shards: $(STAMP) ## two servers with one store in two shards of MongoDB, on this machine
	@$(RUN) -m tools.shards up

shards-edge: $(STAMP) ## add gateways, memcached and nginx in front of them
	@$(RUN) -m tools.shards edge

shards-down: $(STAMP) ## stop them
	@$(RUN) -m tools.shards down

edge: $(STAMP) ## a server, gateways, memcached and nginx, on this machine
	@$(RUN) tools/edge.py up

edge-down: $(STAMP) ## stop them
	@$(RUN) tools/edge.py down

# tests/scheduling.py shares the tests among the workers
# if a worker is lost, end the run: pytest-xdist 3.8 would wait forever for the tests of a new one
TESTS = $(RUN) -m pytest -q -n $(WORKERS) --max-worker-restart 0

test: $(STAMP) ## the quick tests of every part: under three minutes on two cores, without root and without other servers
	@$(TESTS) -m 'not long' $(PYTEST)

test-long: $(STAMP) ## the other tests: slow ones, and those that need root, etcd, Redis, nginx or another program; ROTATION= repeats the selection of a CI run
	@$(TESTS) -m long $(if $(ROTATION),--rotation=$(ROTATION)) $(PYTEST)

test-all: $(STAMP) ## every test, quick and long; a release requires it
	@$(TESTS) $(PYTEST)

test-changed: $(STAMP) ## all tests, also long ones, of the packages changed since BASE=HEAD~ (the last commit and uncommitted changes)
	@tests=$$($(RUN) -m tests.changed $(BASE)) || exit; \
	if [ -z "$$tests" ]; then echo "no package has changed"; else echo "running: $$tests"; $(TESTS) $$tests $(PYTEST); fi

times: $(STAMP) ## run the tests (all, or PYTEST=…), and record their times in tests/times.txt, which chooses the quick and the rotated ones
	@$(TESTS) $(PYTEST) --times=build/times/recorded.jsonl
	@$(RUN) -m tests.recorded build/times/recorded.jsonl

check: $(STAMP) ## format, lint, types, layers, drift of generated code, golden coverage, house rules
	@$(MAKE) --no-print-directory --jobs=2 check-types check-others

check-release: $(STAMP) ## run the same programs under the last release and this code, and compare; needs git history
	@$(RUN) -m tests.release $(OPTIONS)

check-types: $(STAMP)
	@$(RUN) -m mypy

check-others: $(STAMP)
	@$(RUN) -m ruff format --check --quiet . || { echo "run: make format" >&2; exit 1; }
	@$(RUN) -m ruff check --quiet .
	@out=$$($(VENV)/bin/lint-imports --no-cache) || { echo "$$out" | tail -n 40; exit 1; }
	@$(RUN) tools/make_proto.py --check
	@$(RUN) tools/check_wire.py
	@$(RUN) tools/check_interface.py
	@$(RUN) tools/make_grammar.py --check
	@$(RUN) tools/make_sync.py --check
	@$(RUN) tools/make_types.py --check
	@$(RUN) tools/make_reference.py --check
	@$(RUN) tools/make_settings.py --check
	@$(RUN) tools/golden_coverage.py
	@$(RUN) tools/golden_rules.py
	@out=$$($(RUN) -m pytest -q --noconftest tests/project/test_house_rules.py tests/project/test_message_text.py) || { echo "$$out"; exit 1; }

format: $(STAMP) ## put the code into ruff's format
	@$(RUN) -m ruff format --quiet .
	@$(RUN) -m ruff check --quiet --fix .

proto: $(STAMP) ## generate kvql/v1 from proto/
	@$(RUN) tools/make_proto.py

grammar: $(STAMP) ## generate kvql/_gen from grammar/kvql.lark
	@$(RUN) tools/make_grammar.py

sync: $(STAMP) ## generate kvql/_sync from kvql/_async
	@$(RUN) tools/make_sync.py

reference: $(STAMP) ## write docs/reference from the grammar and by running its examples, and docs/reference/settings.md
	@$(RUN) tools/make_types.py
	@$(RUN) tools/make_reference.py
	@$(RUN) tools/make_settings.py

docs: $(DOCS_STAMP) ## build the manual as a site with search in build/docs; a broken link fails
	@$(RUN) -m sphinx --quiet --fresh-env --fail-on-warning --doctree-dir build/doctrees docs build/docs
	@echo "open build/docs/index.html"

pictures: $(STAMP) ## draw the pictures in docs from a real shell and a real browser; look at them
	@$(RUN) tools/make_pictures.py
	@$(RUN) -m tests.server.frontends.http.console.picture docs/pictures/console.png
	@$(RUN) -m tests.server.frontends.http.console.review_picture docs/pictures/review.png

CONSOLE_TOOLS := tools/console/node_modules/.package-lock.json

$(CONSOLE_TOOLS): tools/console/package-lock.json
	@npm ci --silent --prefix tools/console

console: $(CONSOLE_TOOLS) ## format the JavaScript of the console, and bundle CodeMirror for it; needs npm
	@cd tools/console && npm run --silent build && npm run --silent format

check-console: $(CONSOLE_TOOLS) ## format and lint of the console, and drift of the bundle; needs npm
	@cd tools/console && npm run --silent check

golden: $(STAMP) ## rewrite the transcripts in tests/golden and tests/shell/sessions; read the diff
	@$(RUN) -m pytest -q tests/golden/test_golden.py::test_in_a_folder tests/golden/test_golden.py::test_on_a_server \
		tests/shell/test_sessions.py --golden-rewrite -p no:xdist
	@git --no-pager diff --stat -- tests/golden tests/shell/sessions || true

bench: $(STAMP) ## measure, and write docs/reference/benchmarks.md: ROW=page for all of that page, ROW=all also for the others, or names from bench/__main__.py
	@$(RUN) -m bench $(ROW)

twin: $(STAMP) ## compare N=20000 generated statements with a real PostgreSQL, with jq, across the ports, and on every road; SEED= repeats a run, FOCUS=queries, crossing, own, roads or documents narrows it
	@$(if $(filter own crossing roads documents,$(FOCUS)),true,$(RUN) -m tests.twin --count $(N) $(if $(SEED),--seed $(SEED)) $(if $(FOCUS),--focus $(FOCUS)))
	@$(if $(filter-out crossing,$(FOCUS)),true,$(RUN) -m tests.twin.crossing --count $(N) $(if $(SEED),--seed $(SEED)))
	@$(if $(filter-out roads,$(FOCUS)),true,$(RUN) -m tests.twin.roads --count $(N) $(if $(SEED),--seed $(SEED)))
	@$(if $(filter-out documents,$(FOCUS)),true,$(RUN) -m tests.twin.documents --count $(N) $(if $(SEED),--seed $(SEED)))
	@$(if $(filter-out own,$(FOCUS)),true,$(RUN) -m tests.twin --own --count $(N) $(if $(SEED),--seed $(SEED)))

fuzz: $(STAMP) ## N=20000 statements and wire messages from the grammar, mutated; SEED= repeats a run
	@$(RUN) -m tests.fuzz $(N) $(if $(SEED),--seed $(SEED))

logictest: $(STAMP) ## FILES=…: run sqllogictest files or folders; MOST=500 samples each file, SHOW=1 prints the failures
	@$(RUN) tools/logictest.py $(if $(MOST),--most $(MOST)) $(if $(SHOW),--show) $(FILES)

soak: $(STAMP) ## SECONDS=1800: the long forms of the proofs in turn, seeds printed; SEED= repeats their choices, ONLY= names one
	@$(RUN) -m tools.soak --seconds $(SECONDS) $(if $(SEED),--seed $(SEED)) $(if $(ONLY),--only $(ONLY))

mutants: $(STAMP) ## plant every fault of tests/server/engines/mutants.py in the store and see whether the suites catch it
	@$(RUN) -m tests.server.engines.mutants

soak-kill: $(STAMP) ## ROUNDS=500: kill -9 under four writers, and look for lost or invented writes
	@$(RUN) tools/soak_kill.py --rounds $(ROUNDS)

examples: $(STAMP) ## write examples/unicode.kvql, examples/manifest.kvql and examples/orders.csv
	@$(RUN) examples/make_orders.py examples/orders.csv
	@$(RUN) examples/make_unicode.py examples/unicode.kvql
	@$(RUN) examples/make_manifest.py examples/manifest.kvql

# the release of grpcio-tools that has the lowest protobuf version that pyproject.toml allows
GENERATOR := 1.73.1
COMPILE = $(VENV)/bin/uv pip compile pyproject.toml --universal --python-version 3.11 --generate-hashes --no-header \
	--no-emit-index-url --no-emit-find-links --quiet

lock: $(STAMP) ## write requirements/ anew from pyproject.toml
	@$(COMPILE) --extra dev --extra bench --upgrade -o $(LOCK)
	@$(COMPILE) --constraint $(LOCK) --no-annotate --upgrade -o $(RUN_LOCK)
	@$(COMPILE) --extra docs --constraint $(LOCK) --no-annotate --upgrade -o $(DOCS_LOCK)
	@echo 'grpcio-tools==$(GENERATOR)' | $(subst pyproject.toml,-,$(COMPILE)) --no-deps --no-annotate -o requirements/proto.txt

dist: $(STAMP) ## wheel and sdist in dist/
	@$(RUN) -m build --no-isolation --outdir dist . >/dev/null && ls dist

clean: ## remove what can be made again; ./data and ./certs stay
	@rm -rf $(VENV) dist build .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache *.egg-info
	@find . -name __pycache__ -type d -prune -exec rm -rf {} +
