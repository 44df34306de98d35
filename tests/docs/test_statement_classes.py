"""The table in ``statement-classes.md`` lists every class that the grammar rule of a statement can produce."""

import random
from contextlib import suppress

import pytest

import kvql
from tests.fuzz.statements import grammar
from tools.reference import classes, statements


@pytest.mark.long
def test_statements_generated_from_each_rule():
    rng = random.Random(107)
    parsed = 0
    unlisted = {}
    for statement in [one for page in statements.pages() for one in page.statements]:
        listed = classes.classes_of(statement)
        for _ in range(60):
            text = grammar().from_rule(statement.rule, rng, rng.randint(3, 9))
            with suppress(kvql.Error):
                found = type(kvql.parse_statement(text))
                parsed += 1
                if found not in listed:
                    unlisted[statement.rule, found.__name__] = text
    assert not unlisted, "add an example to VARIANTS in tools/reference/classes.py"
    assert parsed > 2000
