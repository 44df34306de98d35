"""The check of the last release notices a break, and lets wording and listed corrections pass."""

import shutil

import pytest

from tests.release import attributes, checking, downgrade
from tests.release.catalog import PROGRAMS, Program
from tests.release.differences import Difference, Step, accepted, between_runs, complaints
from tests.release.edited_tests import edited
from tests.release.releases import ROOT, commits, newest_page

ROWS = " key | value\n-----+-------\n a   |     1\n(1 row)\n"
UPGRADING = "# Upgrade\n\n## Breaks\n\n| a break |\n\n## Corrected results\n\n### SQL\n\n| sums are right |\n"


@pytest.mark.parametrize(
    ("field", "released", "today", "differs"),
    [
        ("printed", "1 pair put", "wrote 1 row", False),
        ("printed", "1 pair put", "2 pairs put", True),
        ("printed", ROWS, ROWS + "NOTICE: new", False),
        ("printed", ROWS, ROWS.replace("    1", "  1.0"), True),
        ("printed", ROWS, ROWS.replace("value", "other"), True),
        ("printed", "ERROR 02000: no key", "ERROR 02000: no such key", False),
        ("printed", "ERROR 02000: no key", "ERROR 42000: no key", True),
        ("result", "1", "True", True),
        ("error", "", "KeyError", True),
        ("error", "NameError", "NameError", True),
        ("warnings", [], ["DoubtWarning"], False),
        ("warnings", [], ["ResultWarning"], True),
        ("warnings", ["SlipWarning"], ["DoubtWarning"], True),
    ],
)
def test_what_is_a_difference(field, released, today, differs):
    assert any(between_runs("x", [Step("GET a", **{field: released})], [Step("GET a", **{field: today})])) is differs


@pytest.mark.parametrize(
    ("changes", "count"),
    [
        ({"corrected": "sums are right"}, 0),
        ({"corrected": "a break"}, 1),
        ({"wording": "only a test can have this reason"}, 1),
        ({"corrected": "sums are right", "shows": "+ 4"}, 2),
    ],
)
def test_an_entry_needs_its_row_in_the_newest_corrections(changes, count):
    entry = {"file": "x.kvql", "program": "SELECT 1 + 2", "shows": "+ 3", **changes}
    found = complaints([Difference("x.kvql", "SELECT 1 + 2", "- 2\n+ 3")], [entry], UPGRADING, is_whole=True)
    assert len(found) == count


def test_each_accepted_difference_has_its_reason():
    upgrading = newest_page().read_text(encoding="utf-8")
    assert complaints([], accepted(), upgrading, is_whole=False) == []


def test_every_program_is_in_a_folder_that_the_check_reads():
    folders = {path.parent for path in PROGRAMS.rglob("*.py")}
    assert folders <= {PROGRAMS, *[PROGRAMS / version for version in commits()]}


def test_only_unchanged_tests_with_unchanged_helpers_are_left_out():
    released = "N = 1\ndef test_a(): assert N\ndef test_b(): assert 2\n"
    assert edited(released, f"import os\n{released}def test_c(): assert 3") == []
    assert edited(released, released.replace("2", "3")) == ["test_b"]
    assert edited(released, released.replace("1", "3")) == edited(released, "") == ["test_a", "test_b"]


PLANTED = """
import warnings
paramstyle = "named"
def parse(text):
    raise _load_attribute("Error")("42000", text)
def open(target):
    warnings.warn("old", FutureWarning)
"""


@pytest.mark.long
def test_the_code_of_the_other_tree_runs(tmp_path):
    shutil.copytree(ROOT / "kvql", tmp_path / "kvql")
    with (tmp_path / "kvql/__init__.py").open("a") as file:
        file.write(PLANTED)
    changed = ["kvql.paramstyle", "kvql.parse('GET') # fails", "store = kvql.open(':memory:')"]
    _, found = checking.compare(
        tmp_path, [Program("x", "python", "\n".join(["import kvql", "kvql.apilevel", *changed]))]
    )
    assert [one.program for one in found] == changed
    assert "+raises ProgrammingError 42601" in found[1].shown
    assert "-warns FutureWarning" in found[2].shown


def edited_tree(folder, file, old, new):
    """Return a tree with today's client, in which one file is edited."""
    shutil.copytree(ROOT / "kvql", folder / "kvql")
    text = (folder / file).read_text("utf-8")
    assert old in text
    (folder / file).write_text(text.replace(old, new), "utf-8")
    return folder


CROSSED = """
import given, kvql
from kvql.protocol import phrases
def write():
    with kvql.open("store") as store:
        store["phrase"] = phrases.ABSENT_FIELD
given.call_in_release(write)
kvql.open("store")["phrase"] == phrases.ABSENT_FIELD
con = given.empty_server().connect("main")
con.execute('PUT a {"n": 1}')
con.execute("SELECT colour").notices[0].message.startswith(phrases.ABSENT_FIELD)
"""


@pytest.mark.long
def test_a_break_that_needs_both_versions_is_found(tmp_path):
    tree = edited_tree(tmp_path, "kvql/protocol/phrases.py", "no row has a field ", "unknown field ")
    _, found = checking.compare(tree, [Program("x", "python", CROSSED, is_crossed=True)])
    assert found[0].program.startswith('kvql.open("store")')
    assert [one.shown.partition(":")[0] for one in found if "colour" in one.program] == [
        "with the released client on today's server",
        "with today's client on the released server",
    ]


@pytest.mark.long
def test_a_new_attribute_must_be_reserved_or_announced(tmp_path):
    planted = "self.rolled_back = self.extra = self._extra = self.__mangled = self._kvql_reserved = False"
    added = attributes.added(ROOT, edited_tree(tmp_path, "kvql/errors.py", "self.rolled_back = False", planted))
    assert added == ["kvql.Error._extra", "kvql.Error.extra"]
    [complaint] = attributes.complaints(added, "`Error.extra` is new.")
    assert complaint.startswith("kvql.Error._extra ")


FAULTS = {
    "a newer format": (
        "from kvql_server.engines.disk import manifest\nmanifest.FORMAT += 1",
        "the release fails in verify",
    ),
    "a record that is misread": (
        """
from msgspec.structs import replace
from kvql_server.engines.disk import record
encode = record.encode_transactions
record.encode_transactions = lambda commits: encode([replace(one, comment="") for one in commits])
""",
        "the release sees other data",
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS)
def test_the_downgrade_notices_a_store_that_the_release_cannot_use(tmp_path, fault):
    code, expected = FAULTS[fault]
    for name in "kvql", "server":
        (tmp_path / name).symlink_to(ROOT / name)
    (tmp_path / "sitecustomize.py").write_text(code)
    [complaint] = downgrade.complaints(tmp_path, ROOT, [downgrade.killed_folder])
    assert expected in complaint
