"""A user learns nothing about other users' collections, jobs or memoized calls."""

import warnings

import pytest

import kvql
from tests.servers import PASSWORD, Server

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    made = Server(tmp_path_factory.mktemp("server")).start()
    yield made
    made.stop()


@pytest.fixture
def admin(server):
    with server.connect() as connection:
        for user in ("ann", "bob"):
            connection.execute(f"CREATE USER {user} PASSWORD '{PASSWORD}'")
            connection.execute(f"GRANT CREATE ON SCHEMA public TO {user}")
        yield connection
    server.drop_namespaces()


def login(server, user):
    return server.connect(user=user, password=PASSWORD)


def sqlstate(connection, statement):
    try:
        connection.execute(statement).fetchall()
    except kvql.Error as e:
        return e.sqlstate
    return None


def test_describe_shows_only_visible_collections(server, admin):
    admin.executescript("USE shop; PUT ann1 1; GRANT WRITE ON NAMESPACE shop WHERE KEY LIKE 'ann%' TO ann")
    with login(server, "ann") as ann:
        before = ann.execute("DESCRIBE shop").fetchall()
        admin.execute("PUSH boblist 1")
        assert ann.execute("DESCRIBE shop").fetchall() == before
        ann.execute("USE shop")
        ann.execute("PUSH annlist 1")
        assert "collections" in [row[0] for row in ann.execute("DESCRIBE shop")]


def test_the_number_of_hidden_jobs_stays_hidden(server, admin):
    admin.executescript("CREATE QUEUE jobs; GRANT WRITE ON NAMESPACE jobs WHERE KEY LIKE '00000000001%' TO ann")
    admin.execute("GRANT READ ON NAMESPACE jobs TO bob")
    last_value = "SELECT last_value FROM pg_sequences"
    answers = []
    with login(server, "ann") as ann, login(server, "bob") as bob:
        for _ in range(2):
            admin.execute("INSERT INTO jobs (job) VALUES (1), (2), (3)")
            for insert in ("(job) VALUES (1)", "(job, tries) VALUES (1, NULL)", "(job) SELECT 1"):
                with pytest.raises(kvql.Error) as refusal:
                    ann.execute(f"INSERT INTO jobs {insert}")
                answers.append(str(refusal.value))
        assert answers[:3] == answers[3:]
        assert ann.execute(last_value).fetchall() == [(None,)]
        assert ann.execute("SELECT last_value, is_called FROM jobs_id_seq").fetchall() == [(1, False)]
        assert sqlstate(ann, "SELECT lastval()") == "55000"
        assert bob.execute(last_value).fetchall() == [(6,)]
        admin.execute("INSERT INTO jobs (job) VALUES (1), (2), (3)")
        assert ann.execute("INSERT INTO jobs (job) VALUES (1) RETURNING id").fetchall() == [(10,)]


def cache_of(server, user):
    return kvql.Cache(server.url.replace("admin@", f"{user}@") + "/cache", password=PASSWORD, ca=str(server.ca))


def double(n):
    return 2 * n


def memoize_as(server, user, n):
    with cache_of(server, user) as cache, warnings.catch_warnings():
        warnings.simplefilter("error")
        assert cache.memoize()(double)(n) == 2 * n


def helpers_seen_by(server, user):
    with login(server, user) as connection:
        return [sqlstate(connection, f"SELECT key FROM cache_{name}") is None for name in ("claims", "memoized")]


@pytest.mark.guarantee("privileges")
def test_the_helpers_of_a_cache_follow_its_privileges(server, admin):
    cache_of(server, "admin").close()
    admin.execute("GRANT WRITE ON NAMESPACE cache TO ann")
    memoize_as(server, "ann", 1)
    assert helpers_seen_by(server, "ann") == [True, True]
    assert helpers_seen_by(server, "bob") == [False, False]
    admin.execute("GRANT READ ON NAMESPACE cache WHERE KEY LIKE 'c%' TO bob")
    assert helpers_seen_by(server, "bob") == [False, False]
    admin.execute("GRANT WRITE ON NAMESPACE cache TO bob")
    memoize_as(server, "bob", 2)
    admin.execute("REVOKE WRITE ON NAMESPACE cache FROM ann")
    assert helpers_seen_by(server, "ann") == [False, False]
    admin.execute("ALTER NAMESPACE cache OWNER TO ann")
    assert helpers_seen_by(server, "ann") == [True, True]
    admin.executescript("ALTER NAMESPACE cache OWNER TO admin; DROP USER ann")


def test_a_helper_can_be_created_in_a_transaction(server, admin):
    cache_of(server, "admin").close()
    admin.execute("GRANT WRITE ON NAMESPACE cache TO ann")
    with cache_of(server, "ann") as cache, cache.transaction():
        cache.memoize()(double)(1)
    assert admin.execute("SELECT count(*) FROM cache_memoized").fetchall() == [(1,)]


def test_helpers_that_belong_to_their_first_user_are_taken_over(server, admin):
    create = "CREATE TABLE cache_memoized WITH (keys = 'text', history = '0s')"
    with login(server, "ann") as ann:
        ann.execute(create)
    cache_of(server, "admin").close()
    admin.execute("REVOKE WRITE ON NAMESPACE cache FROM ann")
    assert helpers_seen_by(server, "ann") == [False, False]
    with login(server, "ann") as ann, pytest.raises(kvql.Error) as refusal:
        ann.execute(create.replace("memoized", "claims"))
    assert refusal.value.sqlstate == "42501"


def test_a_cache_gives_no_access_to_the_namespaces_of_others(server, admin):
    with login(server, "bob") as bob:
        bob.execute("CREATE TABLE cache_memoized WITH (keys = 'text', history = '0s')")
        cache_of(server, "ann").close()
        bob.execute("CREATE TABLE cache_claims (id int PRIMARY KEY)")
    with login(server, "ann") as ann:
        ann.execute("GRANT WRITE ON NAMESPACE cache TO ann")
    assert helpers_seen_by(server, "ann") == [False, False]


def test_a_namespace_that_becomes_a_cache_takes_over_nothing(server, admin):
    with login(server, "ann") as ann, login(server, "bob") as bob:
        ann.execute("CREATE NAMESPACE cache")
        bob.execute("CREATE TABLE cache_claims WITH (keys = 'text', history = '0s')")
        ann.execute("ALTER NAMESPACE cache SET (max_keys = 10, evict = TRUE)")
        ann.execute("GRANT READ ON NAMESPACE cache TO ann")
    assert helpers_seen_by(server, "ann") == [False, False]
    assert helpers_seen_by(server, "bob") == [True, False]


def test_a_cache_is_not_the_helper_of_another_cache(server, admin):
    cache_of(server, "admin").close()
    admin.execute("CREATE TABLE cache_claims WITH (keys = 'text', history = '0s', max_keys = 10, evict = TRUE)")
    admin.execute("GRANT READ ON NAMESPACE cache TO ann")
    assert helpers_seen_by(server, "ann") == [False, False]


def test_an_edited_function_is_computed_again_for_a_user_with_a_prefix(server, admin):
    cache_of(server, "admin").close()
    admin.execute("GRANT WRITE ON NAMESPACE cache WHERE KEY LIKE 'price%' TO ann")

    def call(factor):
        module = {"__name__": "prices"}
        exec(f"def price(n): return {factor} * n", module)  # noqa: S102 - two releases of one function
        with cache_of(server, "ann") as cache, warnings.catch_warnings(action="error", category=kvql.CacheWarning):
            return cache.memoize()(module["price"])(10), len(cache)

    assert [call(2), call(3), call(2)] == [(20, 1), (30, 2), (20, 2)]
    assert helpers_seen_by(server, "ann") == [False, False]
    memoize_as(server, "admin", 1)  # this creates the helpers, which ann can't read
    assert [call(4), call(5), call(3)] == [(40, 3), (50, 4), (30, 4)]
    admin.execute("DELETE FROM cache")
    assert [call(6), call(9), call(6)] == [(60, 1), (90, 2), (60, 2)]
    assert helpers_seen_by(server, "ann") == [False, False]
    with login(server, "ann") as ann, login(server, "bob") as bob:
        create = "CREATE TABLE IF NOT EXISTS cache_memoized WITH (keys = 'text', history = '0s')"
        assert [sqlstate(ann, create), sqlstate(bob, create)] == ["42501", "42501"]
    admin.executescript("DELETE FROM cache; GRANT WRITE ON NAMESPACE cache_memoized TO ann")
    assert [call(7), call(8)] == [(70, 1), (80, 2)]
