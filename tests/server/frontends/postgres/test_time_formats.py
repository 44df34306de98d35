"""``strftime`` and ``strptime`` follow the session's time zone, and a template with ``%Y`` gets a notice."""

import psycopg
import pytest


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("strftime('2026-07-01 10:00Z'::timestamptz, '%H %z %Z')", "12 +02 Europe/Berlin"),
        ("strftime('%H', '2026-07-01 10:00Z'::timestamptz)", "12"),
        ("strftime('2026-07-01 10:00'::timestamp, '%H')", "10"),
        ("strftime('%d %H', '2026-07-01'::date)", "01 00"),
        ("strftime('%H', '2026-07-01 10:00')", "10"),
        ("strptime('1.7.2026 10', '%d.%m.%Y %H')", "2026-07-01 10:00:00"),
        ("strptime('2026 +03', '%Y %z')", "2025-12-31 22:00:00+01"),
        ("strptime('2026 UTC+3', '%Y %Z')", "2025-12-31 22:00:00+01"),
        ("strptime('2026 Asia/Tokyo', '%Y %Z')", "2025-12-31 16:00:00+01"),
        ("try_strptime('2026 Nowhere', '%Y %Z')", None),
        ("try_strptime('2026', ARRAY['%b', '%Y'])", "2026-01-01 00:00:00"),
        ("regexp_extract('ab', 'a|ab')", "a"),
    ],
)
def test_results(ports, expression, expected):
    assert ports["postgres"].execute(f"SELECT ({expression})::text").fetchall() == [(expected,)]


@pytest.mark.parametrize("call", ["to_timestamp('2012-03-04'", "to_date('2012-03-04'", "to_char(now()"])
def test_specifiers_in_a_template(ports, call):
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="specifiers such as %Y"):
        ports["postgres"].execute(f"SELECT {call}, '%Y-%m-%d')")
