"""Provide the texts of values for each type, and of texts with a meaning, such as formats and zones.

Each type has a few usual values, so that rows often match, and special ones: limits, other spellings and traps.
The first three of these are drawn more often.
"""

from __future__ import annotations

from random import Random
from typing import Final, NamedTuple

ENUM: Final = "mood"
LABELS: Final = ("sad", "ok", "happy", "Angry")


class Pool(NamedTuple):
    usual: list[str]
    special: list[str]


def _pool(usual: str, special: str = "") -> Pool:
    return Pool(usual.split(" ¦ "), special.split(" ¦ ") if special else [])


_TEXTS = _pool(
    "a ¦ b ¦ ab ¦ B ¦ 1 ¦ a b",
    ' ¦ null ¦ a  ¦   ¦  a ¦ NULL ¦ true ¦ 007 ¦ 1.50 ¦ -2 ¦ Zoë ¦ 日本語 ¦ 😀 ¦ it\'s ¦ a,b,,c ¦ a%b_c ¦ a\\b ¦ "a" ¦ '
    "{a} ¦ "
    '{"a": 1} ¦ [1, 2] ¦ 2024-02-29 ¦ 2024-03-10 02:30:00 ¦ one two  three ¦ a\nb ¦ abcabc ¦ sales.jsonl ¦ \\x61 ¦ key',
)
_DOCUMENTS = _pool(
    '{"a": 1} ¦ {"a": 2, "b": "x"} ¦ [1, 2] ¦ 1 ¦ "a" ¦ {"a": {"b": [1, 2]}}',
    'null ¦ true ¦ false ¦ {} ¦ [] ¦ "" ¦ "null" ¦ "1" ¦ 1.0 ¦ -1.50 ¦ [null] ¦ {"a": null} ¦ ["a", "b"] ¦ '
    "[[1, 2], [3]] ¦ "
    '[{"a": 1}, {"a": 2, "b": null}] ¦ {"b": 1, "aa": 2} ¦ "2024-02-29" ¦ "[1]" ¦ 12345678901234567890 ¦ '
    '[1, "a", true, null, {}] ¦ {"key": 1, "value": "é\\n"} ¦ {"0": "a", "1": [true]}',
)
POOLS: Final[dict[str, Pool]] = {
    "bool": _pool("true ¦ false"),
    "int2": _pool("0 ¦ 1 ¦ 2 ¦ 3 ¦ -1", "32767 ¦ -32768 ¦ 10 ¦ -7 ¦ 255"),
    "int4": _pool("0 ¦ 1 ¦ 2 ¦ 3 ¦ -1", "2147483647 ¦ -2147483648 ¦ 16777217 ¦ 5 ¦ 12 ¦ -7 ¦ 31 ¦ 64 ¦ 100 ¦ 2024"),
    "int8": _pool(
        "0 ¦ 1 ¦ 2 ¦ 3 ¦ -1", "9223372036854775807 ¦ -9223372036854775808 ¦ 9007199254740993 ¦ 5000000000 ¦ 10 ¦ -7"
    ),
    "numeric": _pool(
        "0.1 ¦ 1.0 ¦ 2.5 ¦ 2 ¦ -1.5 ¦ 19.99",
        "0 ¦ 0.00 ¦ 1.00 ¦ 0.5 ¦ -0.5 ¦ 3.5 ¦ 1234567.891 ¦ 0.000001 ¦ 9007199254740993 ¦ 999.995 ¦ 100 ¦ "
        "12345678901234567890.123456789 ¦ 0.10000000000000000001 ¦ 9223372036854775808",
    ),
    "float4": _pool(
        "0.5 ¦ 1 ¦ 2.5 ¦ 2 ¦ -1.5", "0 ¦ -0 ¦ 0.1 ¦ 19.99 ¦ 16777216 ¦ 3.4e38 ¦ 1e-30 ¦ NaN ¦ Infinity ¦ -Infinity"
    ),
    "float8": _pool(
        "0.1 ¦ 1 ¦ 2.5 ¦ 2 ¦ -1.5 ¦ 19.99",
        "0 ¦ -0 ¦ 0.5 ¦ 3.5 ¦ 1e15 ¦ 1e-7 ¦ 9007199254740992 ¦ 1.7e308 ¦ 5e-324 ¦ NaN ¦ Infinity ¦ -Infinity ¦ "
        "123456.789",
    ),
    "text": _TEXTS,
    "varchar": _TEXTS,
    "bpchar": _TEXTS,
    "name": _TEXTS,
    "bytea": _pool("\\x61 ¦ \\x6162 ¦ \\xcafe", "\\x ¦ \\x00 ¦ \\x00ff00 ¦ \\x5c27 ¦ abc ¦ \\xc3a9"),
    "date": _pool(
        "2024-02-29 ¦ 2024-03-10 ¦ 2024-03-31 ¦ 2023-12-31",
        "2024-01-31 ¦ 2021-01-03 ¦ 1970-01-01 ¦ 2000-01-01 ¦ 1900-03-01 ¦ 0100-01-01 ¦ 9000-12-31 ¦ infinity ¦ "
        "-infinity",
    ),
    "timestamp": _pool(
        "2024-02-29 00:00:00 ¦ 2024-03-10 00:00:00 ¦ 2024-03-31 12:30:00 ¦ 2023-12-31 23:59:59.5",
        "2024-03-10 02:30:00 ¦ 2024-03-31 02:30:00 ¦ 2024-10-27 02:30:00 ¦ 2024-11-03 01:30:00 ¦ "
        "1969-12-31 23:59:59.999999 ¦ "
        "2021-01-03T04:05:06.789 ¦ 2000-01-01 ¦ 9000-12-31 12:00:00 ¦ infinity ¦ -infinity",
    ),
    "timestamptz": _pool(
        "2024-02-29 00:00:00+00 ¦ 2024-03-10 00:00:00 ¦ 2024-03-31 12:30:00+02 ¦ 2023-12-31 23:59:59.5+00",
        "2024-03-10 07:00:00Z ¦ 2024-03-31 00:59:59+00 ¦ 2024-10-27 02:30:00 ¦ 2024-11-03 01:30:00-04 ¦ "
        "2024-03-30 02:30 ¦ "
        "1969-12-31 23:59:59.999999+00 ¦ 2021-01-03T04:05:06.789+05:30 ¦ 1900-01-01 00:00+00 ¦ infinity ¦ -infinity",
    ),
    "time": _pool("00:00:00 ¦ 12:30:00 ¦ 09:05:01", "23:59:59.999999 ¦ 24:00:00 ¦ 9:5 ¦ 00:00:00.5 ¦ 12:00:00"),
    "interval": _pool(
        "1 day ¦ 1 mon ¦ 02:30:00 ¦ -3 days",
        "0 ¦ 24 hours ¦ 30 days ¦ 1 year 2 mons 3 days 04:05:06.789 ¦ -1 mon 1 day ¦ 1 day -01:00:00 ¦ 1.5 weeks ¦ "
        "0.000001 seconds ¦ 100 years ¦ 1000 hours ¦ P1Y2M ¦ -90 minutes ¦ 360 days",
    ),
    "uuid": _pool(
        "00000000-0000-0000-0000-000000000001 ¦ a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",
        "A0EEBC999C0B4EF8BB6D6BB9BD380A11 ¦ ffffffff-ffff-ffff-ffff-ffffffffffff",
    ),
    "inet": _pool("10.0.0.9 ¦ 10.0.0.10 ¦ 10.0.0.0/8", "9.255.0.1 ¦ 10.0.0.9/24 ¦ ::1 ¦ 2001:db8::/32 ¦ 0.0.0.0/0"),
    "cidr": _pool("10.0.0.0/8 ¦ 10.0.0.9/32", "9.0.0.0/8 ¦ 2001:db8::/32 ¦ 0.0.0.0/0"),
    "macaddr": _pool("08:00:2b:01:02:03 ¦ 00:00:00:00:00:0a", "08-00-2B-01-02-03 ¦ ff:ff:ff:ff:ff:ff"),
    "json": _DOCUMENTS,
    "jsonb": _DOCUMENTS,
    "jsonpath": _pool(
        "$.a ¦ $[*] ¦ $.a.b[0] ¦ $[*] ? (@ > 1) ¦ $.a == 1",
        '$ ¦ $.* ¦ strict $.a ¦ $[last] ¦ $[*].a ¦ $ ? (@.b == "x") ¦ $.size() ¦ $.a + 1 ¦ $[0 to 1] ¦ $.type() ¦ '
        "$[*] ? (@ == null) ¦ exists($.a)",
    ),
    ENUM: Pool([*LABELS], []),
}
_UNKNOWN = _pool("1 ¦ 0 ¦ 25 ¦ a", "")
"""The values for a type without a pool."""

THEMES: Final[dict[str, Pool]] = {
    "field": _pool(
        "year ¦ month ¦ day ¦ hour ¦ minute ¦ second ¦ week ¦ quarter",
        "epoch ¦ dow ¦ doy ¦ isodow ¦ isoyear ¦ decade ¦ century ¦ millennium ¦ milliseconds ¦ microseconds ¦ julian ¦ "
        "timezone ¦ timezone_hour ¦ timezone_minute ¦ YEAR ¦ days",
    ),
    "zone": _pool(
        "UTC ¦ Europe/Berlin ¦ America/New_York ¦ Asia/Kolkata",
        "+02 ¦ -03:30 ¦ UTC+2 ¦ EST ¦ CET ¦ PDT ¦ Etc/GMT+5 ¦ utc",
    ),
    "pattern": _pool(
        "a ¦ ^a ¦ b$ ¦ . ¦ [a-c]+ ¦ (a)(b)? ¦ \\s+ ¦ \\d",
        " ¦ a* ¦ a|ab ¦ \\.(json|jsonl) ¦ (a|b)*c ¦ a+? ¦ ^$ ¦ \\w+ ¦ [[:upper:]] ¦ , ¦ a{2} ¦ (?i)b ¦ \\mt ¦ "
        "(.)(.) ¦ [^a]",
    ),
    "like": _pool("a% ¦ %b ¦ _ ¦ % ¦ a", " ¦ a\\%% ¦ %\\_% ¦ A_ ¦ %ë ¦ a  ¦ %(a|b)% ¦ a\\\\b ¦ __% ¦ [a-b]+"),
    "flags": _pool("g ¦ i", " ¦ gi ¦ n ¦ c ¦ x ¦ s ¦ m"),
    "replacement": _pool("x ¦ [\\1]", " ¦ \\& ¦ \\\\ ¦ \\2\\1 ¦ $1"),
    "encoding": _pool("hex ¦ base64 ¦ escape", "HEX"),
    "charset": _pool("UTF8", "utf-8 ¦ LATIN1 ¦ SQL_ASCII"),
    "digest": _pool("md5 ¦ sha1 ¦ sha256", "sha512 ¦ SHA224"),
    "format": _pool("%s ¦ %s-%s ¦ %L ¦ %I", "%% ¦ %2$s %1$s ¦ %5s| ¦ %-5s| ¦ %*s ¦ a"),
    "member": _pool("a ¦ b", " ¦ 0 ¦ 1 ¦ -1 ¦ aa ¦ key ¦ value"),
    "path": _pool("{a} ¦ {b} ¦ {0} ¦ {a,b}", "{} ¦ {a,b,0} ¦ {-1} ¦ {5} ¦ {a,NULL} ¦ {0,a} ¦ {c,d} ¦ {1,0}"),
    "null treatment": _pool("use_json_null ¦ delete_key ¦ return_target ¦ raise_exception"),
    "number format": _pool(
        "999 ¦ 990.99 ¦ FM999.00 ¦ 9,999.9 ¦ 000",
        "S999 ¦ 999MI ¦ 999PR ¦ FM9.99 ¦ 9G999D99 ¦ RN ¦ 9.99EEEE ¦ 999th ¦ L99 ¦ 99V9 ¦ SG99 ¦ .99 ¦ 99S ¦ PL99",
    ),
    "time format": _pool(
        "YYYY-MM-DD ¦ HH24:MI:SS ¦ YYYY-MM-DD HH24:MI:SS ¦ DD Mon YYYY",
        "Y,YYY ¦ YYY YY Y ¦ IYYY-IW-ID ¦ IYY IY I ¦ IDDD ¦ DDD D ¦ W WW ¦ CC ¦ J ¦ Q ¦ RM rm ¦ MONTH Month month ¦ "
        "MON mon ¦ "
        "DAY Day day ¦ DY Dy dy ¦ FMDay, FMDDth ¦ DDTH ¦ HH HH12 AM ¦ a.m. P.M. ¦ MS US ¦ FF1 FF3 FF6 ¦ "
        "SSSS SSSSS ¦ TZ tz ¦ "
        'TZH:TZM ¦ OF ¦ BC ad A.D. ¦ "Year" YYYY ¦ TMMonth ¦ FXYYYY-MM-DD ¦ YYYYMMDD ¦ yyyy-mm-dd ¦ ',
    ),
    "time text": _pool(
        "2024-02-29 ¦ 2024-03-10 02:30:00 ¦ 05 Mar 2024", "20240229 ¦ 12:30:59 ¦ 24-2-3 ¦ 2024-09-4 ¦ 60 5"
    ),
    "number text": _pool("12 ¦ 1.50 ¦ -7", "1,234.5 ¦ 12- ¦ <5> ¦  3 ¦ $12"),
    "small": _pool("0 ¦ 1 ¦ 2 ¦ 3 ¦ -1", "5 ¦ 12 ¦ -7 ¦ 20"),
    "sizes": _pool("{1} ¦ {2} ¦ {2,2}", "{0} ¦ {} ¦ {NULL} ¦ {1,3}"),
    "key": _pool("1 ¦ 2 ¦ 3 ¦ 4 ¦ 5", "8 ¦ 9 ¦ 0"),
    "fraction": _pool("0.5 ¦ 0.25 ¦ 0.9", "0 ¦ 1"),
    "near time": _pool("2024-02-29 ¦ 2024-03-10 02:30:00 ¦ 2024-03-31 12:30:00 ¦ 2023-12-31", "2024-11-03 01:30:00"),
    "step": _pool("1 mon ¦ 20 days ¦ 500 hours", "-1 mon ¦ 1 year"),
}
ZONES: Final = ("UTC", "UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata")


def draw(random: Random, type: str, special: float, theme: str = "") -> str:
    """Return the text of a value. ``special`` is the probability of a special one."""
    if type.endswith("[]") and not theme:
        return _array(random, type[:-2], special)
    if theme in _TEMPLATES and random.random() < special:
        return _TEMPLATES[theme](random)
    pool = THEMES[theme] if theme else POOLS.get(type, _UNKNOWN)
    if not pool.special or random.random() >= special:
        return random.choice(pool.usual)
    return random.choice(pool.special[:3] if random.random() < 0.3 else pool.special)


def oddest(type: str, theme: str = "") -> str | None:
    """Return the first special value, such as JSON's ``null``, which code is most likely to treat in its own way."""
    pool = THEMES[theme] if theme else POOLS.get(type, _UNKNOWN)
    return pool.special[0] if pool.special else None


def _time_template(random: Random) -> str:
    fields = " ".join(THEMES["time format"].special).split()
    parts = []
    for _ in range(random.randint(1, 3)):
        field = random.choice(fields)
        prefix = "FM" if random.random() < 0.25 and not field.startswith(("FM", "TM")) else ""
        suffix = random.choice(("", "", "", "", "th", "TH"))
        parts.append(prefix + field + suffix)
    return random.choice(" -/").join(parts)


def _number_template(random: Random) -> str:
    fill = random.choice(("", "FM"))
    whole = random.choice(("9", "99", "990", "0999", "9,999", "9G990", "999,999,999", ""))
    fraction = random.choice(("", "", ".9", ".99", ".00", "D09", ".", "V9"))
    sign = random.choice(
        ("{}", "{}", "{}", "S{}", "{}S", "MI{}", "{}MI", "{}PR", "SG{}", "{}PL", "L{}", "{}th", "{} %")
    )
    return fill + sign.format(whole + fraction)


_TEMPLATES: Final = {"time format": _time_template, "number format": _number_template}


def _array(random: Random, item_type: str, special: float) -> str:
    def items(count: int) -> str:
        texts = []
        for _ in range(count):
            is_null = random.random() < 0.08 + special / 4
            texts.append("NULL" if is_null else as_item(draw(random, item_type, special / 2)))
        return "{" + ",".join(texts) + "}"

    if random.random() < special / 2:
        width = random.randint(1, 2)
        return "{" + ",".join(items(width) for _ in range(random.randint(1, 2))) + "}"
    return items(random.choice((0, 1, 1, 2, 2, 2, 3)))


def as_item(text: str) -> str:
    if text.replace(".", "").replace("-", "").isalnum() and text.lower() != "null":
        return text
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
