"""An undo follows the labels of enums that were renamed after its commits."""

from __future__ import annotations

from contextlib import closing

import pytest

from tests.server.statements.undoing.twins import Store

SHIRTS = """
    CREATE TYPE size AS ENUM ('s', 'm', 'l');
    CREATE TABLE shirts (id int PRIMARY KEY, size size DEFAULT 's', others size[], note text,
        CONSTRAINT fits CHECK (size <> 'm' OR id > 1));
    CREATE UNIQUE INDEX by_size ON shirts (size);
    CREATE INDEX small ON shirts (note) WHERE size = 's';
    INSERT INTO shirts VALUES (1, 's', '{s,m}', 's'), (2, 'm', NULL, 'm'), (3, NULL, '{l}', NULL)"""
RENAME = "ALTER TYPE size RENAME VALUE '{}' TO '{}'".format
LATER = [
    RENAME("s", "small"),
    f"{RENAME('s', 'x')}; {RENAME('m', 's')}; {RENAME('x', 'm')}",
    f"{RENAME('s', 'small')}; ALTER TYPE size ADD VALUE 's' BEFORE 'small'",
]


@pytest.mark.parametrize("later", LATER)
@pytest.mark.parametrize(
    "accident",
    [
        "DELETE FROM shirts",
        "DELETE FROM shirts WHERE id = 1",
        "TRUNCATE shirts",
        "UPDATE shirts SET size = 'l', others = '{s}' WHERE id = 1",
        "UPDATE shirts SET note = 'lost'",
        "INSERT INTO shirts VALUES (4, 'l', '{s}')",
        "DROP TABLE shirts",
        "DELETE FROM shirts WHERE id = 2; DROP TABLE shirts",
        "ALTER TABLE shirts DROP COLUMN size",
        "ALTER TABLE shirts ADD COLUMN second size DEFAULT 's'",
        "ALTER TABLE shirts ALTER size DROP DEFAULT, DROP CONSTRAINT fits; DROP INDEX small",
    ],
)
def test_the_store_is_as_if_only_the_labels_had_changed(accident: str, later: str) -> None:
    with closing(Store(script=SHIRTS)) as store, closing(Store(script=SHIRTS)) as twin:
        undo = store.happen(accident)
        for one in (store, twin):
            one(later)
        store(undo)
        assert store.state() == twin.state()
        for query in ("SELECT id FROM shirts WHERE size = 'm'", "SELECT id FROM shirts ORDER BY size LIMIT 2"):
            assert store(query) == twin(query)


def test_a_label_that_was_added_and_renamed_is_removed() -> None:
    with closing(Store(script=SHIRTS)) as store:
        undo = store.happen("ALTER TYPE size ADD VALUE 'xl'")
        store(f"{RENAME('xl', 'huge')}; {RENAME('s', 'small')}; {undo}")
        assert store("SELECT enumlabel FROM pg_enum ORDER BY enumsortorder") == [("small",), ("m",), ("l",)]


def test_a_renaming_that_was_undone_does_not_count() -> None:
    with closing(Store(script=SHIRTS)) as store:
        state = store.state()
        undo = store.happen("DELETE FROM shirts WHERE id = 1")
        store(store.happen(RENAME("m", "medium")))
        store(undo)
        assert store.state() == state


def test_no_row_comes_back_under_the_key_of_an_earlier_label() -> None:
    with closing(Store(script=f"{SHIRTS}; CREATE TABLE stock (size size PRIMARY KEY)")) as store:
        store("INSERT INTO stock VALUES ('s')")
        undo = store.happen("DELETE FROM stock")
        store(RENAME("s", "small"))
        assert store.first.refusal(undo).sqlstate == "55000"
