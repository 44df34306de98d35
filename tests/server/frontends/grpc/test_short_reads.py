"""Repeated reads, which a session answers without the executor, follow each change of the pairs and of the rights."""

import pytest

import kvql

pytestmark = pytest.mark.long


def answers(con):
    """Return the different outcomes of reads that are repeated often enough to be prepared."""
    found = set()
    for text in ["GET ?"] * 12 + ["SELECT value WHERE key = ?"] * 12:
        try:
            found.add((con.execute(text, ["a"]).fetchone() or [None])[-1])
        except kvql.KeyNotFound:
            found.add(None)
        except kvql.Error as e:
            found.add(e.sqlstate)
    return found


def test_repeated_reads_follow_changes(server):
    with server.connect("shop") as admin:
        admin.executescript("PUT a 1; CREATE USER ann PASSWORD 'a long password'; GRANT READ ON NAMESPACE shop TO ann")
        with server.connect("shop", "ann", password="a long password") as ann:
            assert answers(ann) == answers(admin) == {1}
            with admin.transaction():
                admin.execute("UPSERT a 2")
                assert (answers(ann), answers(admin)) == ({1}, {2})
            assert answers(ann) == {2}
            other = admin.execute("PUT b 1").revision
            assert ann.execute("GET a").revision < other, "it need not wait for the commit of another pair"
            admin.execute("DELETE a")
            assert answers(ann) == {None}
            admin.executescript("PUT a 3; REVOKE READ ON NAMESPACE shop FROM ann")
            assert (answers(ann), answers(admin)) == ({"3F000"}, {3})
        admin.executescript("DROP NAMESPACE shop; INSERT INTO shop VALUES ('a', 4)")
        assert answers(admin) == {4}
        admin.executescript("INSERT INTO other VALUES ('a', 5); USE other")
        assert answers(admin) == {5}
