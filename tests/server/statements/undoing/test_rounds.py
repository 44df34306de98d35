"""Supervise one account through ten rounds of mistakes, good work, undos and acceptances.

After each round, every pair equals that of a twin which never had the mistakes, or the report names it.
"""

import re
from contextlib import closing
from random import Random

import pytest
from kvql_server.catalog.auth import Principal
from kvql_server.executor import step
from kvql_server.statements.show_history.undone import Requests
from kvql_server.system.user_limits import Account

from kvql.errors import Error
from tests.repetitions import enough
from tests.server.statements.undoing.mishaps import INDEPENDENT, SUBJECTS, UNDO, UNDO_LAST, Mishap, run
from tests.server.statements.undoing.twins import Store

pytestmark = pytest.mark.long
ROUNDS = 10
ENTANGLED = ["documents", "counters", "rows", "arrays", "lists", "sets", "scores"]


class Supervision(Mishap):
    def __init__(self, subject, seed, folder):
        self._random = Random(seed)
        self._subject = subject
        self._setup = self._filled(subject.setup)
        self._last = None
        self.store = Store(folder, self._setup)
        self.twin = Store(script=self._setup)
        self.story = [self._setup]
        self.store("CREATE USER agent PASSWORD 'a-long-password'; ALTER USER agent SET (max_unreviewed_rows = 10000)")
        self.store("GRANT CREATE ON SCHEMA public TO agent")
        for name, *_ in self.store("SHOW NAMESPACES"):
            self.store(f"GRANT ADMIN ON NAMESPACE {name} TO agent")
        with closing(self.store.engine.snapshot()) as snapshot:
            user = step(self.store.executor.catalog.user(snapshot, "agent"))
        self._agent = self.store.session(Principal("agent", generation=user.generation, id=user.id))
        account = self._agent.lane.account = Account("agent", 1 << 28)  # a server does this at the login
        account.limits = user.limits
        account.rows_max = user.limits["max_unreviewed_rows"]

    def _as_agent(self, statement):
        admin = self.store.first
        self.store.first = self._agent
        has_written = run(self.store, statement)
        self.store.first = admin
        self.story.append(f"agent: {statement}")
        return has_written

    def _any(self, steps):
        usable = [one for one in steps if one not in (UNDO, UNDO_LAST) and not str(one).startswith("ALTER")]
        return self._filled(self._random.choice(usable))

    def _accept(self):
        self.store(f"ALTER USER agent ACCEPT CHANGES UNTIL REVISION {self.store.revision}")
        self.story.append("accepted")

    def play_round(self):
        """Return the pairs that differ from the twin after the undo, and its notices."""
        random = self._random
        if random.random() < 0.2 and self._as_agent(good := self._any(self._subject.mistakes)):
            run(self.twin, good)
            self._accept()
        if random.random() < 0.5:  # somebody does on purpose what was a mistake in another round
            self._work(self._any(self._subject.mistakes))
        self._as_agent(self._any(self._subject.mistakes))
        for _ in range(random.randint(0, 2)):
            self._work(self._any(self._subject.work))
        undo = "RESTORE REVISION WHERE user = 'agent' AND unreviewed()"
        undo += random.choice(["", " ON CONFLICT MERGE"])
        self.story.append(undo)
        try:
            notices = self.store.first.result(undo).notices
        except Error as e:
            assert e.sqlstate == "55000", (e, self.story)
            notices = self.store.first.result(e.hint).notices
        pairs = self.pairs(self.store)
        right = self.pairs(self.twin)
        return {place for place in pairs | right if pairs.get(place) != right.get(place)}, notices

    def repair_by_hand(self):
        """Make the store equal to its twin again, as an administrator would after reading the report."""
        inserts = [statement for statement in self._setup.split(";") if "CREATE" not in statement]
        for store in (self.store, self.twin):
            store("; ".join([*[f"DELETE FROM {table} WHERE true" for table in self._subject.tables], *inserts]))
        self._accept()


def unreported(store, wrong, notices):
    text = "\n".join([notice.message for notice in notices])
    silent = {place for place in wrong if " ".join(place) not in text}
    for revisions in re.findall(r"later commit.*: revisions? (\d+(?:, \d+)*)", text):
        for _, _, _, changes, *_ in store(f"SHOW HISTORY WHERE revision IN ({revisions})"):
            silent = {place for place in silent if place[0] not in changes.load()}
    return silent


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("subject", ENTANGLED)
def test_each_round_is_exact_or_reported(subject, tmp_path):
    results = []
    for seed in range(enough(4, soak=60)):
        with closing(Supervision(SUBJECTS[subject], seed, None if seed else tmp_path)) as account:
            for _ in range(ROUNDS):
                wrong, notices = account.play_round()
                assert not unreported(account.store, wrong, notices), (seed, account.story, notices)
                results.append(not wrong)
                if wrong:
                    account.repair_by_hand()
    assert sum(results) >= 0.7 * len(results)


@pytest.mark.parametrize("subject", ["counters", "rows"])
def test_independent_work_stays_exact_in_every_round(subject):
    for seed in range(enough(3, soak=30)):
        with closing(Supervision(INDEPENDENT[subject], seed, None)) as account:
            for _ in range(ROUNDS):
                wrong, notices = account.play_round()
                assert not wrong, (seed, account.story, notices)


@pytest.mark.parametrize("clause", ["ON CONFLICT MERGE", "COUNTERS (t.n)"])
def test_no_amount_is_lost_or_subtracted_twice(clause):
    """The mistakes add thousands and good work adds ones, so a total shows exactly what is left of each."""
    undo = "RESTORE REVISION WHERE application = 'bad'"
    setup = "CREATE TABLE t (id int PRIMARY KEY, n bigint); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)"
    for seed in range(enough(12, soak=200)):
        random = Random(seed)
        story = []
        with closing(Store(script=setup)) as store:
            for _ in range(ROUNDS):
                for _ in range(random.randint(1, 4)):
                    rows = f"WHERE id {random.choice(['=', '<>'])} {random.randint(1, 3)}"
                    wrong = f"!UPDATE t SET n = n + {random.randint(1, 3)}000 {rows}"
                    good = f"UPDATE t SET n = n + 1 {rows}"
                    before = store.revision
                    steps = [random.choice([wrong, wrong, good, f"{undo} ON CONFLICT DO NOTHING", f"{undo} {clause}"])]
                    store.release(steps)
                    if steps[0].startswith(undo) and store.revision > before:
                        redo = f"RESTORE REVISION {store.revision} ON CONFLICT {random.choice(['MERGE', 'DO NOTHING'])}"
                        steps += random.choice([[], [good, redo], [f"RESTORE FROM t {rows} AS OF REVISION {before}"]])
                        store.release(steps[1:])
                    story.append((before + 1, steps))
                right = store("SELECT n % 1000 FROM t ORDER BY id")
                story.append((store.revision + 1, "undo"))
                store(f"{undo} {clause}")
                assert store("SELECT n FROM t ORDER BY id") == right, f"{seed}: {story}"


@pytest.mark.parametrize("condition", ["unreviewed() AND NOT undone()", "NOT undone() AND unreviewed()"])
def test_a_review_does_not_replay_the_undos_of_accepted_work(condition, monkeypatch):
    """Every later review would otherwise pay for all the undos before it."""
    undo = "RESTORE REVISION WHERE unreviewed() ON CONFLICT DO NOTHING"
    remaining = f"SELECT revision FROM (SHOW HISTORY WHERE {condition})"
    with closing(Supervision(SUBJECTS["counters"], 0, None)) as account:
        store = account.store
        account._as_agent("INSERT INTO stock VALUES ('a', 1), ('b', 1)")
        account._accept()
        account._as_agent("UPDATE stock SET value = 0")
        partly_undone = store.revision
        store(f"UPDATE stock SET value = 5 WHERE key = 'a'; {undo}")
        assert store(remaining) == [(partly_undone,)]
        account._accept()

        accepted = store.revision
        find_left = Requests._find_left

        def check_only_new_undos(requests):
            assert all(undo > accepted for undo in requests.undos)
            find_left(requests)

        monkeypatch.setattr(Requests, "_find_left", check_only_new_undos)
        assert store(remaining) == []
        account._as_agent("UPDATE stock SET value = 9")
        assert store(remaining) == [(store.revision,)]
        store(undo)
        assert store(remaining) == []
