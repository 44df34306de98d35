"""The check of our English finds each habit, and leaves questions and headings alone."""

from __future__ import annotations

import subprocess

import pytest

from tools.check_english import habits, long_subjects, paragraphs_of_code, paragraphs_of_page


@pytest.mark.parametrize(
    ("source", "advice"),
    [
        ('"""Whoever reads this waits."""', ["begin with the subject"]),
        ('x = 1\n"""Of a pair that went."""', ["begin with the subject"]),
        ("# a name that is none\nx = 1", ['say what it is, or "not"']),
        ("# the client is\n# told why\nx = 1", ["say who reports, prints or receives it"]),
        ('"""Return the pairs. What is left stays."""', ["begin with the subject"]),
        ('"""What is a turn? A millisecond."""', []),
        ('"""Return what was read, and who wrote it."""', []),
    ],
)
def test_code(source: str, advice: list[str]) -> None:
    assert [finding.advice for finding in habits("x.py", paragraphs_of_code(source))] == advice


def test_pages() -> None:
    page = "# What a pair is\n\nA pair has a key.\nWho writes it owns it.\n\n"
    page += "```\nWhat is an example.\n```\n\n- Of lists too.\n"
    assert [(finding.line, finding.text) for finding in habits("x.md", paragraphs_of_page(page))] == [
        (3, "Who writes it owns it."),
        (10, "Of lists too."),
    ]


@pytest.mark.long
def test_only_new_commit_subjects_are_checked(tmp_path):
    def git(*arguments):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        subprocess.run(["git", "-C", tmp_path, *identity, *arguments], check=True, capture_output=True)

    git("init")
    git("commit", "--allow-empty", "-m", "old " * 20)
    assert list(long_subjects(tmp_path)) == []
    git("branch", "pushed")
    git("branch", "--set-upstream-to=pushed")
    git("commit", "--allow-empty", "-m", "area: a short one")
    git("commit", "--allow-empty", "-m", "n" * 73)
    assert [finding.text for finding in long_subjects(tmp_path)] == ["n" * 73]
