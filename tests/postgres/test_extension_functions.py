"""The functions of the built-in extensions give the same results as PostgreSQL's."""

import pytest

from tests.postgres.test_port import answer, both  # noqa: F401 - a fixture

pytestmark = pytest.mark.long
EXPRESSIONS = [
    *[f"digest('Köln', '{name}'), hmac('a', 'key', '{name}')" for name in ("md5", "SHA1", "sha224", "sha512", "none")],
    *[f"uuid_generate_v5(uuid_{name}(), 'ü')" for name in ("nil", "ns_dns", "ns_url", "ns_oid", "ns_x500")],
    "digest('\\x00ff'::bytea, 'sha256'), digest(NULL::text, 'md5')",
    "uuid_generate_v3('6BA7B8109DAD11D180B400C04FD430C8', 'a')",
    "substr(uuid_generate_v1mc()::text, 15, 1), uuid_generate_v1() = uuid_generate_v1()",
    "length(gen_random_bytes(9)), gen_random_bytes(9) = gen_random_bytes(9)",
]


def test_the_results_are_the_same(both):  # noqa: F811 - the fixture
    theirs, ours = both
    theirs.execute('CREATE EXTENSION IF NOT EXISTS pgcrypto; CREATE EXTENSION IF NOT EXISTS "uuid-ossp"')
    for text in [f"SELECT {one}" for one in EXPRESSIONS]:
        assert answer(ours, text, as_text=True) == answer(theirs, text, as_text=True), text


def test_unaccent_agrees_on_european_letters_and_punctuation(both):  # noqa: F811 - the fixture
    theirs, ours = both
    theirs.execute("CREATE EXTENSION IF NOT EXISTS unaccent")
    blocks = [(0x21, 0x250), (0x300, 0x700), (0x1E00, 0x2100), (0xFB00, 0xFB07), (0xFF01, 0xFF5F)]
    characters = [chr(code) for block in blocks for code in range(*block)]
    # Newer versions of PostgreSQL put a space before a fraction.
    query = "SELECT c, ltrim(unaccent(c)) FROM unnest(%b::text[]) c"
    assert dict(ours.execute(query, [characters]).fetchall()) == dict(theirs.execute(query, [characters]).fetchall())


@pytest.mark.parametrize(
    "call", ["levenshtein('Müller', 'Mueller')", "unaccent('unaccent', 'Łódź')", "unaccent('x', 'a')", "unaccent(NULL)"]
)
def test_text_functions_are_the_same(both, call):  # noqa: F811 - the fixture
    theirs, ours = both
    for one in both:
        one.execute("CREATE EXTENSION IF NOT EXISTS unaccent; CREATE EXTENSION IF NOT EXISTS fuzzystrmatch")
    assert answer(ours, f"SELECT {call}", as_text=True) == answer(theirs, f"SELECT {call}", as_text=True)
