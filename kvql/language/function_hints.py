"""Suggest what to write instead of a function that KVQL doesn't have.

Following a hint must give the right result. So a hint is a bare name only for a typo or an exact synonym. Otherwise it
shows the other system's call and its complete replacement. The tests run every entry and compare the results.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from kvql.language.names import is_slip, nearest

SYNONYMS: Final = {
    "datetrunc": "date_trunc",
    "getdate": "now",
    "lcase": "lower",
    "mean": "avg",
    "nvl": "coalesce",
    "ucase": "upper",
    "uuid": "gen_random_uuid",
}
_DAYS_BETWEEN: Final = "date_diff('day', t1, t2)"
_HAS_ITEM: Final = "(item = ANY(items))"
REWRITES: Final = {
    "array_contains(items, item)": _HAS_ITEM,
    "charindex(part, s)": "strpos(s, part)",
    "contains(s, part)": "(strpos(s, part) > 0)",
    "contains(items, item)": _HAS_ITEM,
    "date_add(t, INTERVAL '1 month')": "(t::timestamp + INTERVAL '1 month')",
    "date_format(t, '%d %M %Y %H:%i:%s')": "strftime(t, '%d %B %Y %H:%M:%S')",
    "dateadd(month, 1, t)": "(t::timestamp + INTERVAL '1 month')",
    "datediff('day', t1, t2)": _DAYS_BETWEEN,
    "datediff(t2, t1)": _DAYS_BETWEEN,
    "datepart('year', t)": "extract(year FROM t)",
    "first(x)": "(json_agg(x) -> 0)",
    "from_unixtime(seconds)": "to_timestamp(seconds)",
    "if(condition, a, b)": "CASE WHEN condition THEN a ELSE b END",
    "isnull(a, b)": "coalesce(a, b)",
    "isnull(a)": "(a IS NULL)",
    "json_extract(doc, '$.a.b')": "(doc::jsonb).a.b",
    "json_group_array(x)": "coalesce(json_agg(x), json_build_array())",
    "json_value(doc, '$.a.b')": "((doc::jsonb).a ->> 'b')",
    "last(x)": "(json_agg(x) -> -1)",
    "listagg(x, ';')": "string_agg(x::text, ';')",
    "locate(part, s)": "strpos(s, part)",
    "rand()": "random()",
    "split(s, ',')": "string_split(s, ',')",
    "str_to_date(written, '%d %M %Y %H:%i:%s')": "try_strptime(written, '%d %B %Y %H:%M:%S')",
}
"""Calls in other SQL systems, each with the expression that has the same result in KVQL.

An expression with an operator is in parentheses, because it must replace the call inside a larger expression too."""
_NOT_TYPOS: Final = frozenset({
    "ago", "array_aggr", "bin", "decade", "epoch_ns", "epoch_us", "favg", "fdiv", "fmod", "fsum", "json_exists",
    "json_pretty", "jsonb_patch", "list_value", "mad", "map", "mid", "sem", "wavg",
})  # fmt: skip
"""Functions of other systems that are one letter away from a different function of ours."""


def hint_for(name: str, known: Iterable[str]) -> str | None:
    """Return the hint for an unknown function, given its name in lower case and the names of the existing ones."""
    rewrites = [f"instead of {call}, write {ours}" for call, ours in REWRITES.items() if call.startswith(f"{name}(")]
    if rewrites:
        return "; ".join(rewrites)
    if name in _NOT_TYPOS:
        return None
    meant = SYNONYMS.get(name) or nearest(name, [one for one in known if one.isidentifier() and is_slip(name, one)])
    return meant and f"did you mean {meant}?"
