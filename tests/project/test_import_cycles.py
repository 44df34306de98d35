"""Import cycles stay small. In the server, they also stay within one layer.

Imports under ``TYPE_CHECKING`` and inside functions count too. They don't affect the order in which modules load, but a
reader has to follow them, and so does mypy, which checks a whole cycle again after any edit in it.
"""

import ast
import re
import tomllib
from collections import defaultdict
from importlib.util import resolve_name

import pytest

from tests.checkout import ROOT

MODULES_MAX = 15
LARGER_CYCLES = {"kvql_server.sql.expressions.code_generator": 49}
"""The size of each cycle that exceeds the limit, by one of its modules. Never raise a number here.
The expression compiler is recursive, so its parts and its builder refer to each other."""
PACKAGES = (ROOT / "kvql", ROOT / "server/kvql_server", ROOT / "shell/kvql_shell")


def modules_in(package):
    """Map the name of each module in a package to its file."""
    return {
        ".".join(path.relative_to(package.parent).with_suffix("").parts).removesuffix(".__init__"): path
        for path in package.rglob("*.py")
    }


def import_statements(node, *, with_types):
    """Yield the import statements below a node, at any depth."""
    is_for_types = isinstance(node, ast.If) and isinstance(node.test, ast.Name) and node.test.id == "TYPE_CHECKING"
    children = node.orelse if is_for_types and not with_types else ast.iter_child_nodes(node)
    for child in children:
        if isinstance(child, ast.Import | ast.ImportFrom):
            yield child
        elif not isinstance(child, ast.expr):
            yield from import_statements(child, with_types=with_types)


def imports_of(name, modules, *, with_types=True):
    """Return those of ``modules`` that the module ``name`` imports."""
    path = modules[name]
    package = name if path.name == "__init__.py" else name.rpartition(".")[0]
    imported = set()
    for statement in import_statements(ast.parse(path.read_text(encoding="utf-8")), with_types=with_types):
        if isinstance(statement, ast.Import):
            imported.update(alias.name for alias in statement.names)
            continue
        source = resolve_name("." * statement.level + (statement.module or ""), package)
        for alias in statement.names:
            submodule = f"{source}.{alias.name}"
            imported.add(submodule if submodule in modules else source)
    return imported & modules.keys()


def depth_first(graph, start, seen):
    """Return the modules that ``start`` leads to and that are not in ``seen`` yet, in post-order."""
    seen.add(start)
    stack = [(start, iter(graph[start]))]
    finished = []
    while stack:
        module, targets = stack[-1]
        target = next((one for one in targets if one not in seen), None)
        if target is None:
            finished.append(module)
            stack.pop()
        else:
            seen.add(target)
            stack.append((target, iter(graph[target])))
    return finished


def cycles(graph):
    """Return the strongly connected components with more than one module, using Kosaraju's algorithm."""
    importers = defaultdict(set)
    for module, targets in graph.items():
        for target in targets:
            importers[target].add(module)
    seen = set()
    order = [one for module in graph if module not in seen for one in depth_first(graph, module, seen)]
    seen = set()
    components = [depth_first(importers, module, seen) for module in reversed(order) if module not in seen]
    return [sorted(component) for component in components if len(component) > 1]


def cycle_problems(package, *, has_layers=True, larger=LARGER_CYCLES):
    """Describe each cycle that is too large or crosses a layer. The layers are the package's direct children."""
    modules = modules_in(package)
    problems = []
    for cycle in cycles({name: imports_of(name, modules) for name in modules}):
        layers = sorted({".".join(name.split(".")[:2]) for name in cycle})
        if has_layers and len(layers) > 1:
            problems.append(f"a cycle crosses the layers {', '.join(layers)}")
        if len(cycle) > max(larger.get(name, MODULES_MAX) for name in cycle):
            problems.append(f"a cycle has {len(cycle)} modules, including {cycle[0]}")
    return problems


def matching(pattern, modules):
    """Return the modules that match an import-linter pattern, in which ``*`` is one name and ``**`` is several."""
    expression = re.escape(pattern).replace(r"\*\*", ".+").replace(r"\*", "[^.]+")
    return {name for name in modules if re.fullmatch(expression, name)}


def run_time_imports(exceptions, modules):
    """Return the imports that match an ``ignore_imports`` list and are not under ``TYPE_CHECKING``."""
    found = []
    for exception in exceptions:
        importers, targets = (matching(pattern, modules) for pattern in exception.split(" -> "))
        for importer in sorted(importers):
            imported = imports_of(importer, modules, with_types=False) & targets
            found += [f"{importer} -> {target}" for target in sorted(imported)]
    return found


@pytest.mark.long
def test_no_cycle_in_the_server_is_large_or_crosses_a_layer():
    server = ROOT / "server/kvql_server"
    assert len(modules_in(server)) > 500
    assert cycle_problems(server) == []


@pytest.mark.long
@pytest.mark.parametrize("folder", ["kvql", "shell/kvql_shell"])
def test_no_cycle_in_the_client_or_the_shell_is_large(folder):
    assert len(modules_in(ROOT / folder)) > 50
    # Their contracts allow a few annotations across layers.
    assert cycle_problems(ROOT / folder, has_layers=False) == []


@pytest.mark.long
def test_the_exceptions_to_the_layers_are_only_for_annotations():
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["tool"]["importlinter"]
    assert not settings["exclude_type_checking_imports"]
    contracts = [contract for contract in settings["contracts"] if contract["type"] in ("layers", "protected")]
    exceptions = [exception for contract in contracts for exception in contract.get("ignore_imports", ())]
    modules = {name: path for package in PACKAGES for name, path in modules_in(package).items()}
    assert run_time_imports(exceptions, modules) == []


# ── the checks can fail ───────────────────────────────────────────────────────────────────────────────────────


def write_package(folder, sources):
    for name, source in sources.items():
        path = folder / "app" / f"{name}.py"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(source, encoding="utf-8")
    return folder / "app"


@pytest.mark.parametrize(
    "upward",
    [
        "import app.high.user",
        "from app.high import user",
        "from ..high.user import User",
        "if TYPE_CHECKING:\n    from app.high.user import User",
        "class Base:\n    async def load(self):\n        from app.high import user",
    ],
)
def test_every_kind_of_import_can_close_a_cycle(tmp_path, upward):
    package = write_package(tmp_path, {"high/user": "from app.low.base import Base", "low/base": ""})
    assert cycle_problems(package) == []
    write_package(tmp_path, {"low/base": upward})
    assert cycle_problems(package) == ["a cycle crosses the layers app.high, app.low"]


@pytest.mark.parametrize(("size", "problems"), [(15, []), (16, ["a cycle has 16 modules, including app.one.m0"])])
def test_a_cycle_within_a_layer_has_a_size_limit(tmp_path, size, problems):
    ring = {f"one/m{number}": f"from app.one import m{(number + 1) % size}" for number in range(size)}
    assert cycle_problems(write_package(tmp_path, ring)) == problems


def test_an_exempt_cycle_cannot_grow_or_excuse_another(tmp_path):
    rings = {f"{name}/m{at}": f"from app.{name} import m{(at + 1) % 20}" for name in "ab" for at in range(20)}
    package = write_package(tmp_path, rings)
    assert cycle_problems(package, larger={"app.a.m3": 20}) == ["a cycle has 20 modules, including app.b.m0"]
    assert len(cycle_problems(package, larger={"app.a.m3": 19})) == 2


def test_importing_the_top_level_package_can_close_a_cycle(tmp_path):
    sources = {f"m{at}": "from app import __version__" for at in range(15)}
    sources["__init__"] = f"if TYPE_CHECKING:\n    from app import {', '.join(sources)}"
    package = write_package(tmp_path, sources)
    assert cycle_problems(package, has_layers=False) == ["a cycle has 16 modules, including app"]


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ("if TYPE_CHECKING:\n    from app.high import user", []),
        ("if TYPE_CHECKING:\n    pass\nelse:\n    from app.high import user", ["app.low.base -> app.high.user"]),
        ("def load():\n    from app.high import user", ["app.low.base -> app.high.user"]),
    ],
)
def test_an_exception_does_not_cover_an_import_at_run_time(tmp_path, source, found):
    modules = modules_in(write_package(tmp_path, {"high/user": "", "low/base": source}))
    assert run_time_imports(["app.low.* -> app.**"], modules) == found
