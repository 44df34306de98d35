"""Rules of CONTRIBUTING.md for source files that no linter checks."""

from __future__ import annotations

import ast
import graphlib
import importlib
import inspect
import re
import tokenize
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from kvql.language.dialects import FROZEN, KVQL, POSTGRES, Dialect

ROOT = Path(__file__).resolve().parent.parent.parent
FOLDERS = ("kvql", "server", "shell", "tests", "bench", "tools", "examples")
GENERATED = (
    "kvql/v1/",
    "kvql/_gen/",
    "kvql/_sync/",
    "kvql/mapping/pairs.py",
    "kvql/mapping/queues/jobs.py",
    "kvql/mapping/queues/batches.py",
)

# ruff accepts a reason after a dash, mypy needs it in a separate comment
_IGNORE = re.compile(r"#\s*(?:type:\s*ignore|noqa)\b", re.IGNORECASE)
_WITH_REASON = re.compile(r"#\s*(?:type: ignore\[[\w, -]+\]  # \w.+|noqa: [A-Z0-9, ]+ - \w.+)")


def by_hand() -> list[Path]:
    """Return all Python files that are not generated."""
    files = [path for folder in FOLDERS for path in sorted((ROOT / folder).rglob("*.py"))]
    found = [path for path in files if not path.relative_to(ROOT).as_posix().startswith(GENERATED)]
    assert len(found) > 200, "the folders have moved"
    return found


def without_reason(path: Path) -> list[str]:
    """Return the positions of ``noqa`` and ``type: ignore`` comments without a reason."""
    if all(_WITH_REASON.search(line) for line in path.read_text("utf-8").splitlines() if _IGNORE.search(line)):
        return []  # tokenizing all files would take seconds
    with tokenize.open(path) as file:
        comments = [t for t in tokenize.generate_tokens(file.readline) if t.type == tokenize.COMMENT]
    return [
        f"{path}:{c.start[0]}: {c.string}"
        for c in comments
        if _IGNORE.search(c.string) and not _WITH_REASON.search(c.string)
    ]


def test_every_ignore_says_why() -> None:
    assert [position for path in by_hand() for position in without_reason(path)] == []


def test_an_ignore_without_a_reason_is_found(tmp_path: Path) -> None:
    path = tmp_path / "example.py"
    wrong = ["a = 1  # type: ignore", "b = 1  # type: ignore[misc]", "c = 1  # noqa", "d = 1  # noqa: F401"]
    right = ["e = 1  # type: ignore[misc]  # it has no types", "f = 1  # noqa: F401 - a fixture", 'g = "# noqa"']
    path.write_text("\n".join([*wrong, *right]) + "\n")
    assert len(without_reason(path)) == len(wrong)


_POSSESSIVE_GROUP = re.compile(r"(?<!\\)(?<!\|\(\?!\))\)[*+?]\+")


def test_a_possessive_group_ends_with_a_branch_that_fails() -> None:
    """``kvql.parser.matching`` has the reason."""
    assert _POSSESSIVE_GROUP.search("(?:ab?c)*+") and not _POSSESSIVE_GROUP.search("(?:ab?c|(?!))*+")
    sources = [path for path in by_hand() if path.relative_to(ROOT).parts[0] in ("kvql", "server", "shell")]
    assert [path for path in sources if _POSSESSIVE_GROUP.search(path.read_text("utf-8"))] == []


# Elapsed time depends on other programs, so no test may compare it. Waiting with a timeout is allowed.
_CLOCKS = re.compile(
    r"\b(?:perf_counter|monotonic)(?:_ns)?\(\)\s*-|-\s*(?:time\.)?(?:perf_counter|monotonic)(?:_ns)?\(\)"
)


def on_elapsed_time(path: Path) -> list[str]:
    """Return the lines of a test that measure elapsed time. ``time.process_time`` is allowed instead."""
    lines = path.read_text("utf-8").splitlines()
    return [f"{path}:{number}: {line.strip()}" for number, line in enumerate(lines, 1) if _CLOCKS.search(line)]


def test_no_test_measures_elapsed_time() -> None:
    tests = [path for path in by_hand() if path.name.startswith("test_") or path.name == "busy.py"]
    assert [position for path in tests for position in on_elapsed_time(path)] == []


def test_a_test_that_measures_elapsed_time_is_found(tmp_path: Path) -> None:
    path = tmp_path / "test_example.py"
    now = "monotonic()"
    path.write_text(f"assert time.{now} - start < 1\nends = time.{now} + 5\nspent = start - {now}\n")
    assert len(on_elapsed_time(path)) == 2


_FIXED_SLEEP = re.compile(r"^ +.*\b(?:time|asyncio)\.sleep\((?:0\.[1-9]|[1-9])(?!.*# the pause itself is under test)")


def fixed_sleeps(path: Path) -> list[str]:
    """Return the lines of a test that sleep for 0.1 s or more. Shorter pauses belong to loops that poll."""
    lines = path.read_text("utf-8").splitlines()
    return [f"{path}:{number}: {line.strip()}" for number, line in enumerate(lines, 1) if _FIXED_SLEEP.search(line)]


def test_no_test_sleeps_for_a_fixed_time() -> None:
    assert [position for path in by_hand() if path.name.startswith("test_") for position in fixed_sleeps(path)] == []


def test_a_fixed_sleep_is_found(tmp_path: Path) -> None:
    path = tmp_path / "test_example.py"
    path.write_text("".join(f"    time.sleep({seconds})\n" for seconds in (0.01, 0.3, 2)))
    assert len(fixed_sleeps(path)) == 2


def product_files() -> list[Path]:
    """Return the hand-written files of the three packages."""
    return [path for path in by_hand() if path.relative_to(ROOT).parts[0] in ("kvql", "server", "shell")]


def _is_flag(node: ast.AST) -> bool:
    if not (isinstance(node, ast.Attribute) and node.attr == "postgres"):
        return False
    # the settings have the address of the port under this name, and the record of a function has code
    return not ast.unparse(node.value).endswith(("settings", "function"))


def _copied(node: ast.AST) -> list[ast.AST]:
    """Return the nodes of a copy of the flag: ``f(postgres=…)`` or ``x.postgres = …``."""
    is_argument = isinstance(node, ast.keyword) and node.arg == "postgres"
    is_assignment = isinstance(node, ast.Assign) and any(map(_is_flag, ast.walk(node.targets[0])))
    return list(ast.walk(node)) if is_argument or is_assignment else []


def _compares_with_postgres(node: ast.AST) -> bool:
    return isinstance(node, ast.Compare) and "POSTGRES" in map(ast.unparse, [node.left, *node.comparators])


def uses_of_the_flag(path: Path) -> list[str]:
    """Return the lines that decide by PostgreSQL's rules as a whole, and not by one difference of the dialect."""
    text = path.read_text("utf-8")
    if not re.search(r"\.postgres\b(?![.]| import)|\bPOSTGRES\b", text):
        return []
    nodes = list(ast.walk(ast.parse(text)))
    copies = {inner for node in nodes for inner in _copied(node)}
    found = [node for node in nodes if (_is_flag(node) and node not in copies) or _compares_with_postgres(node)]
    return [f"{path}:{getattr(node, 'lineno', 0)}: {ast.unparse(node)}" for node in found]


def test_only_the_dialect_tests_the_flag_for_postgres() -> None:
    owners = ("kvql/language/dialects.py", "expressions/library/functions.py")
    others = [path for path in product_files() if not path.as_posix().endswith(owners)]
    assert [position for path in others for position in uses_of_the_flag(path)] == []


def test_a_use_of_the_flag_is_found(tmp_path: Path) -> None:
    path = tmp_path / "example.py"
    wrong = ["a = 1 if request.postgres else 2", "b = Rules(field.postgres)", "c = dialect is POSTGRES"]
    right = ["inner.postgres = outer.postgres", "d = Index(postgres=dialect.postgres)", "e = settings.postgres"]
    path.write_text("\n".join([*wrong, *right]) + "\n")
    assert len(uses_of_the_flag(path)) == len(wrong)


def test_each_difference_of_the_dialects_differs_and_is_used() -> None:
    names = Dialect.__annotations__
    assert [name for name in names if getattr(KVQL, name) == getattr(POSTGRES, name) == getattr(FROZEN, name)] == []
    used = {name for path in product_files() for name in re.findall(r"\.(\w+)", path.read_text("utf-8"))}
    assert [name for name in names if name not in used] == []


_SERVER = ROOT / "server" / "kvql_server"
_COMMIT = re.compile(
    r"\bbase\.Transaction\b|engines\.base import (?:\([^)]*|.*)\bTransaction\b"
    r"|\.commit_(?:many|puts|large|bulk|apart|own_records)\b|\.new_commit\b|pipeline\.commit\b"
)


def test_no_frontend_commits() -> None:
    files = sorted((_SERVER / "frontends").rglob("*.py"))
    assert [(path.name, found) for path in files for found in _COMMIT.findall(path.read_text("utf-8"))] == []


@pytest.mark.parametrize("module", ["prepared/fast_path", "foreign", "transactions/control"])
def test_the_commits_of_the_executor_are_found(module: str) -> None:
    assert _COMMIT.search((_SERVER / "executor" / f"{module}.py").read_text("utf-8"))


_ENGINE_COMMIT = re.compile(r"\.(?:commit_(?:many|puts|large|bulk|apart|own_records)|new_commit)\(")
_SENDS_FOR_THE_PIPELINE = {
    "executor/pipeline.py",
    "executor/prepared/fast_path.py",
    "executor/transactions/transaction_commit.py",
    "statements/write/put_autocommit.py",
    "statements/write/put_batch_execution.py",
    "transaction/bulk_writes.py",
    "transaction/committing.py",
}
_COMMITS_OWN_RECORDS = {
    "collections/expiring.py",
    "executor/foreign.py",
    "executor/prepared/deferred_counters.py",
    "request/distributed_locks/coordinator.py",
    "request/distributed_locks/publisher.py",
    "sql/history/retention.py",
    "statements/admin/dropped.py",
    "transaction/__init__.py",
    "transaction/catalog_updates.py",
    "transaction/fast_path_reads.py",
    "transaction/read_set.py",
}


def test_only_the_pipeline_commits_the_writes_of_users() -> None:
    """A new way to write must give a ``PendingCommit`` to ``Pipeline.commit``."""
    files = {path.relative_to(_SERVER).as_posix(): path for path in _SERVER.rglob("*.py")}
    above_engines = {name: path for name, path in files.items() if not name.startswith(("engines/", "tools/"))}
    found = {name for name, path in above_engines.items() if _ENGINE_COMMIT.search(path.read_text("utf-8"))}
    assert found == _SENDS_FOR_THE_PIPELINE | _COMMITS_OWN_RECORDS


def test_frontends_audit_only_logins() -> None:
    text = "".join(path.read_text("utf-8") for path in (_SERVER / "frontends").rglob("*.py"))
    assert set(re.findall(r"audit\.event\(\s*([^,]*),", text)) == {'"login"', '"refresh"', '"logout"'}
    assert "statement_audit" not in text


_RUNS_A_FUNCTION = re.compile(r"\b(?:statement|inside)\.run\((?!\))|\bprepared\.function\(|\bInTransaction(?:\.of)?\(")
_MAY_RUN_FUNCTIONS = {
    "statements/prepared/plan_cache.py": 1,
    "executor/prepared/fast_path.py": 4,  # the gate
    "executor/prepared/in_transaction.py": 1,  # its part for transactions
    "executor/prepared/cache_lookup.py": 2,  # the general path, where the executor makes the checks
    "frontends/local/session.py": 1,  # the dict's direct read, which is twice as fast as the gate
}


def test_prepared_functions_run_only_behind_the_gate() -> None:
    """A new entrance must call ``FastPath.attempt``. It may bypass that only if it saves at least 15 %."""
    counts = {path: len(_RUNS_A_FUNCTION.findall(path.read_text("utf-8"))) for path in _SERVER.rglob("*.py")}
    assert {path.relative_to(_SERVER).as_posix(): n for path, n in counts.items() if n} == _MAY_RUN_FUNCTIONS


def _imports(node: ast.AST) -> Iterator[ast.Import | ast.ImportFrom]:
    """Yield the imports that can run, also those inside functions."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.Import | ast.ImportFrom):
            yield child
        elif isinstance(child, ast.If) and ast.unparse(child.test) == "TYPE_CHECKING":
            continue
        elif not isinstance(child, ast.expr):
            yield from _imports(child)


def circle_in(top: Path, package: Path) -> list[str]:
    """Return modules of a package that import each other in a circle. ``top`` is its folder in ``sys.path``."""
    paths = {
        ".".join(path.relative_to(top).with_suffix("").parts).removesuffix(".__init__"): path
        for path in package.rglob("*.py")
    }
    graph = graphlib.TopologicalSorter[str]()
    for module, path in paths.items():
        for node in _imports(ast.parse(path.read_text("utf-8"))):
            for alias in node.names:
                name = alias.name if isinstance(node, ast.Import) else f"{node.module}.{alias.name}"
                graph.add(module, name if name in paths else name.rpartition(".")[0])
    try:
        graph.prepare()
    except graphlib.CycleError as e:
        return list(e.args[1])
    return []


@pytest.mark.parametrize(
    "package",
    [
        "serving",
        "frontends",
        "executor",
        "statements/prepared",
        "sql/expressions",
        "sql/planning",
        "transaction",
        "engines",
    ],
)
def test_no_circle_of_imports_hides_inside_functions(package: str) -> None:
    assert circle_in(_SERVER.parent, _SERVER / package) == []


def test_a_hidden_circle_is_found(tmp_path: Path) -> None:
    (package := tmp_path / "example").mkdir()
    (package / "__init__.py").write_text("def run():\n    from example import part\n")
    (package / "part.py").write_text("from example import run\n")
    assert set(circle_in(tmp_path, package)) == {"example", "example.part"}


_PROBES_ENGINE = re.compile(
    r"\b(?:hasattr|getattr|isinstance|type)\((?:\w+\.)*_?engine\b(?!\.)|\bengine\.(?:_\w|lock\.words)"
    r"|import .*\bForeignEntry\b|from kvql_server\.engines\.(?:hashtable|disk)\b"
)


def test_code_above_the_engines_asks_only_for_abilities() -> None:
    wrong = ['hasattr(call.engine, "follow")', "engine._store", "from kvql_server.engines.hashtable.store import S"]
    assert all(map(_PROBES_ENGINE.search, wrong))
    above = [path for path in _SERVER.rglob("*.py") if path.relative_to(_SERVER).parts[0] not in ("engines", "tools")]
    assert [(path.name, found) for path in above for found in _PROBES_ENGINE.findall(path.read_text("utf-8"))] == []


_METHODS_MAX = 70


def overgrown(classes: Iterable[type], ours: str) -> list[str]:
    """Return the classes that have a grandparent in the package ``ours``, or too many methods with their parents."""
    found = []
    for kind in classes:
        line = [one for one in kind.__mro__ if one.__module__.startswith(ours)]
        # errors form a tree, so that callers can catch a whole branch
        if set(line) - {kind, *kind.__bases__} and not issubclass(kind, Exception):
            found.append(f"{kind.__name__} has a grandparent")
        members = [member for one in line for member in vars(one).items()]
        methods = {name for name, member in members if inspect.isroutine(member) or isinstance(member, property)}
        if len(methods) > _METHODS_MAX:
            found.append(f"{kind.__name__} has too many methods")
    return found


@pytest.mark.parametrize("package", ["engines/hashtable", "transaction"])
def test_classes_hold_their_parts_instead_of_inheriting_them(package: str) -> None:
    classes = []
    for path in (_SERVER / package).rglob("*.py"):
        name = ".".join(path.relative_to(_SERVER.parent).with_suffix("").parts).removesuffix(".__init__")
        members = vars(importlib.import_module(name)).values()
        classes += [one for one in members if isinstance(one, type) and one.__module__ == name]
    assert len(classes) > 10
    assert overgrown(classes, "kvql") == []


def test_an_overgrown_class_is_found() -> None:
    def half(prefix: str) -> dict[str, object]:
        return {f"{prefix}{number}": lambda self: None for number in range(_METHODS_MAX // 2 + 1)}

    first = type("First", (), half("a"))
    second = type("Second", (first,), half("b"))
    third = type("Third", (type("Empty", (first,), {}),), {})
    assert overgrown([first, second, third], __name__) == ["Second has too many methods", "Third has a grandparent"]


_MAY_READ_STEPS = ("sql/costing.py", "sql/expressions/decoding.py", "sql/expressions/encoding.py")
_WITHOUT_EXPRESSIONS = ("engines/", "tools/", "frontends/redis/")
_OTHER_STEPS = {"self", "builder", "code", "alias", "path", "place", "field", "node", "both"}
"""The names of objects whose ``steps`` are something else: a count, the path to a field, or a part of a syntax tree."""


def uses_of_flat_steps(path: Path) -> list[str]:
    """Return the lines that read or write the list of steps in a ``pb.Expression``."""
    text = path.read_text("utf-8")
    nodes = list(ast.walk(ast.parse(text))) if re.search(r"\.steps\b|\bsteps=", text) else []
    calls = [node for node in nodes if isinstance(node, ast.Call)]
    methods = {call.func for call in calls}
    read = [node for node in nodes if isinstance(node, ast.Attribute) and node.attr == "steps" and node not in methods]
    made = [call for call in calls if any(keyword.arg == "steps" for keyword in call.keywords)]
    found: list[ast.expr] = [
        *[node for node in read if ast.unparse(node.value).rpartition(".")[2].lstrip("_") not in _OTHER_STEPS],
        *[call for call in made if ast.unparse(call.func) == "pb.Expression"],
    ]
    return [f"{path}:{node.lineno}: {ast.unparse(node)}" for node in found]


def test_only_decoding_encoding_and_costing_use_the_flat_steps() -> None:
    assert all(uses_of_flat_steps(_SERVER / name) for name in _MAY_READ_STEPS)
    exempt = (*_MAY_READ_STEPS, *_WITHOUT_EXPRESSIONS)
    others = [path for path in _SERVER.rglob("*.py") if not path.relative_to(_SERVER).as_posix().startswith(exempt)]
    assert [position for path in others for position in uses_of_flat_steps(path)] == []


def test_a_use_of_the_flat_steps_is_found(tmp_path: Path) -> None:
    path = tmp_path / "example.py"
    wrong = ["a = len(command.where.steps)", "b = [one.steps[-1] for one in all]", "c = pb.Expression(steps=[step])"]
    right = ["d = self._builder.steps", "e = path.steps[0]", "f = rewrite(steps=3)", "g = repeated.steps(values)"]
    path.write_text("\n".join([*wrong, *right]) + "\n")
    assert len(uses_of_flat_steps(path)) == len(wrong)


_CREATES_FINDING = re.compile(r"\bFinding(?:\(|\._make\b)|\bfindings\._|\._replace\((?:group|certainty)=")


def test_only_one_module_creates_the_findings_of_an_undo() -> None:
    package = _SERVER / "statements" / "undoing"
    creating = [path for path in package.rglob("*.py") if _CREATES_FINDING.search(path.read_text("utf-8"))]
    assert creating == [package / "findings.py"]


def test_only_the_binder_interprets_casts() -> None:
    """An analysis reads ``TypedNode.cast``, so that no two of them can disagree about what a cast does."""
    binder = ["trees.py", "code_generator.py", "postgres/operators.py"]
    allowed = {f"sql/expressions/{name}" for name in [*binder, "to_syntax_tree.py"]}
    # these build a request, and estimate its cost before it is decoded
    allowed |= {"statements/admin/tables/formulas.py", "sql/costing.py"}
    server = ROOT / "server/kvql_server"
    found = [path for path in server.rglob("*.py") if re.search(r"OP_(TRY_)?CAST", path.read_text("utf-8"))]
    assert {path.relative_to(server).as_posix() for path in found} == allowed


def lacks_a_map(package: Path) -> bool:
    """Return whether a package has no docstring, or has three or more modules and names none of them in backticks."""
    docstring = ast.get_docstring(ast.parse((package / "__init__.py").read_text("utf-8")))
    if not docstring:
        return True
    modules = {path.stem for path in package.glob("*.py")} - {"__init__", "__main__"}
    modules |= {path.parent.name for path in package.glob("*/__init__.py")}
    named = {part for name in re.findall(r"`([\w.]+)`", docstring) for part in name.split(".")}
    return len(modules) >= 3 and modules.isdisjoint(named)


def test_the_docstring_of_every_package_is_a_map() -> None:
    packages = [path.parent for path in product_files() if path.name == "__init__.py"]
    assert [package.relative_to(ROOT).as_posix() for package in packages if lacks_a_map(package)] == []


@pytest.mark.parametrize(
    ("docstring", "is_found"),
    [("", True), ("Read a file.", True), ("Start with ``renamed``.", True), ("Start with ``read``.", False)],
)
def test_a_package_without_a_map_is_found(tmp_path: Path, docstring: str, is_found: bool) -> None:
    (tmp_path / "__init__.py").write_text(f'"""{docstring}"""\n')
    for name in ("read", "write", "check"):
        (tmp_path / f"{name}.py").touch()
    assert lacks_a_map(tmp_path) == is_found
