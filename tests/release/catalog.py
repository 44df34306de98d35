"""Collect the programs that run under both releases.

Golden scripts and examples come from the release, so that no later edit can hide a break.
"""

import re
import runpy
from pathlib import Path
from typing import Any, NamedTuple

from tests.golden import harness
from tests.release.releases import ROOT, content

PROGRAMS = Path(__file__).with_name("programs")
_FENCE = re.compile(r"^```([a-z-]+(?: parse)?)(?: (?:setup|user)=(\w+))?[^\n]*\n(.*?)^```", re.MULTILINE | re.DOTALL)
_CONSOLES = ("README.md", "docs/guides/files.md")
_REDIS_COMMANDS = 2000
_CROSS_EVERY = 8
"""Crossing the versions with every golden script would take too long, so only one in this many is sure to be used."""


class Program(NamedTuple):
    file: str
    kind: str
    """The method of ``runner.Runner`` that runs it."""
    source: Any
    is_tested: bool = False
    """Whether today's tests still have the same program with the same output."""
    is_crossed: bool = False
    """Whether it also runs with the client of one version and the server of the other."""


def written_in(folder):
    for path in sorted(folder.glob("*.py")):
        source = path.read_text("utf-8")
        uses_server = bool(re.search(r"given\.\w+_server\(", source))
        yield Program(path.relative_to(ROOT).as_posix(), "python", source, is_crossed=uses_server)


def of_release(tree):
    yield from written_in(PROGRAMS)
    yield Program("generated Redis commands", "redis", _redis_commands(tree))
    yield from _golden_scripts(tree)
    yield from _examples(tree)
    tasks = _operations(tree)  # they come last, because they change the users of the server
    sessions = [(user, _statements(text)) for user, text in tasks]
    yield Program("docs/operations.md", "operations", sessions, is_crossed=True)


def _golden_scripts(tree):
    for number, path in enumerate(sorted(tree.glob("tests/golden/*/*.kvql"))):
        name = path.relative_to(tree)
        is_same = all(content(tree / one) == content(ROOT / one) for one in (name, name.with_suffix(".out")))
        script = harness.read(path)
        needs_server = script.server or script.sessions
        is_sampled = number % _CROSS_EVERY == 0
        if not needs_server:
            yield Program(name.as_posix(), "golden", str(path), is_same)
        if needs_server or is_sampled:
            # today's tests never cross the versions, so the sample runs even if it hasn't changed
            yield Program(name.as_posix(), "golden_on_server", str(path), is_same and not is_sampled, is_crossed=True)


def _redis_commands(tree):
    from tests.server.frontends.redis.generated import Comparison

    released = set(re.findall(rb"\w+", content(tree / "tests/server/frontends/redis/forms.txt")))
    generator = Comparison(None, None, seed=1)
    commands = [generator._command() for _ in range(_REDIS_COMMANDS)]
    return [words for words in commands if words[0] in released]


def _pages(tree):
    return [tree / "README.md", *sorted(tree.glob("docs/**/*.md"))]


def _blocks(page):
    """Return the label, the argument and the text of each block. ``tests/docs/test_documents.py`` explains them."""
    return _FENCE.findall(page.read_text("utf-8"))


def _statements(session):
    return "\n".join(re.findall(r"^> (.*?;)$", session, re.MULTILINE | re.DOTALL)).replace("\n  ", "\n")


def _examples(tree):
    todays = {text for page in _pages(ROOT) for _, _, text in _blocks(page)}
    for page in _pages(tree):
        name = page.relative_to(tree).as_posix()
        tour = []
        commands = []
        for label, setup, text in _blocks(page):
            if label == "kvql-session" and name == "README.md":
                tour.append(text)
            elif label == "kvql-session":
                yield Program(name, "session", (_setup(tree, page, setup), _statements(text)), text in todays)
            elif label == "kvql":
                # their output is not shown, and may have the time
                yield Program(name, "session", (f"USE shop; PUT apples 6;\n{text}", ""), text in todays)
            elif label == "kvql parse":
                yield Program(name, "python", f"import kvql\nlen(kvql.parse({text!r}))", text in todays)
            elif label == "python":
                yield Program(name, "example", text, text in todays)
            elif label == "console" and name in _CONSOLES:
                commands.append(text)
        if tour:
            yield Program(name, "session", ("", _statements("".join(tour))), todays.issuperset(tour))
        if commands:
            yield Program(name, "console", "".join(commands), todays.issuperset(commands))


def _setup(tree, page, name):
    if name == "page":
        return next((text for label, _, text in _blocks(page) if label == "kvql"), "")
    return content(tree / f"docs/reference/examples/{name}.kvql").decode().rpartition("-- ---\n")[0]


def _operations(tree):
    # each release lists its own pages, in the order in which their examples must run
    pages = runpy.run_path(str(tree / "tests/docs/operations.py"))["PAGES"]
    return [(user, text) for page in pages for label, user, text in _blocks(page) if label == "kvql-server"]
