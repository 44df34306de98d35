"""The functions of pgcrypto and uuid-ossp give the results of these extensions."""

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
