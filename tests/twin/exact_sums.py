"""Let PostgreSQL sum floats as KVQL does, to show that only the rounding of its steps makes a difference."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from typing import Final

from tests.twin import tree
from tests.twin.model import Case
from tests.twin.sides import Side

# The state has the count, and the sums of y, x, y * y, x * x and x * y. A float8 is a multiple of 2^-1074, which is
# 5^1074 / 10^1074.
_CREATE: Final = """
    CREATE SCHEMA exact;
    CREATE FUNCTION exact.number(x float8) RETURNS numeric LANGUAGE sql AS $$
        SELECT CASE WHEN exponent >= 2047 OR exponent < 0 THEN x::numeric ELSE trim_scale(
            sign(x)::numeric * (bits % 4503599627370496 + least(exponent, 1) * 4503599627370496)
                * trunc(2::numeric ^ (greatest(exponent, 1) - 1)) * trunc(5::numeric ^ 1074) * 1e-537 * 1e-537) END
        FROM (SELECT ('x' || encode(float8send(abs(x)), 'hex'))::bit(64)::int8) AS whole (bits),
            LATERAL (SELECT bits >> 52) AS part (exponent) $$;
    CREATE FUNCTION exact.add(s numeric[], a float8, b float8) RETURNS numeric[] STRICT LANGUAGE sql AS $$
        SELECT ARRAY[s[1] + 1, s[2] + y, s[3] + x, s[4] + y * y, s[5] + x * x, s[6] + x * y]
        FROM exact.number(a) AS y, exact.number(b) AS x $$;
    CREATE FUNCTION exact.add(s numeric[], y float8) RETURNS numeric[] STRICT RETURN exact.add(s, y, 0);
    CREATE FUNCTION exact.add(s numeric[], y float4) RETURNS numeric[] STRICT RETURN exact.add(s, y::text::float8);
    CREATE FUNCTION exact.ratio(a numeric, b numeric) RETURNS numeric RETURN (a + round(0, 1000)) / nullif(b, 0);
    CREATE FUNCTION exact.rounded(n numeric) RETURNS float8
        RETURN CASE WHEN abs(n) < 2.4703282292062328e-324 THEN 0 ELSE n::float8 END;
    CREATE FUNCTION exact.yy(s numeric[]) RETURNS numeric RETURN s[1] * s[4] - s[2] * s[2];
    CREATE FUNCTION exact.xx(s numeric[]) RETURNS numeric RETURN s[1] * s[5] - s[3] * s[3];
    CREATE FUNCTION exact.xy(s numeric[]) RETURNS numeric RETURN s[1] * s[6] - s[2] * s[3];
    SET search_path = public, extensions, exact, pg_catalog"""
_DROP: Final = "RESET search_path; DROP SCHEMA exact CASCADE"
_SUM: Final = "CASE WHEN s[1] > 0 THEN s[2] END"
_OF_SAMPLE: Final = "ratio(yy(s), s[1] * (s[1] - 1))"
_OF_ALL: Final = "ratio(yy(s), s[1] * s[1])"
_RESULTS: Final = {
    "sum(float4)": _SUM,
    "sum(float8)": _SUM,
    "avg(float8)": "ratio(s[2], s[1])",
    "variance(float8)": _OF_SAMPLE,
    "var_samp(float8)": _OF_SAMPLE,
    "var_pop(float8)": _OF_ALL,
    "stddev(float8)": f"sqrt({_OF_SAMPLE})",
    "stddev_samp(float8)": f"sqrt({_OF_SAMPLE})",
    "stddev_pop(float8)": f"sqrt({_OF_ALL})",
    "covar_samp(float8, float8)": "ratio(xy(s), s[1] * (s[1] - 1))",
    "covar_pop(float8, float8)": "ratio(xy(s), s[1] * s[1])",
    "corr(float8, float8)": (
        "CASE WHEN xx(s) <> 0 AND yy(s) <> 0 THEN ratio(xy(s), sqrt(round(xx(s) * yy(s), 999))) END"
    ),
    "regr_avgx(float8, float8)": "ratio(s[3], s[1])",
    "regr_avgy(float8, float8)": "ratio(s[2], s[1])",
    "regr_sxx(float8, float8)": "ratio(xx(s), s[1])",
    "regr_syy(float8, float8)": "ratio(yy(s), s[1])",
    "regr_sxy(float8, float8)": "ratio(xy(s), s[1])",
    "regr_slope(float8, float8)": "ratio(xy(s), xx(s))",
    "regr_intercept(float8, float8)": "ratio(s[2] * xx(s) - s[3] * xy(s), s[1] * xx(s))",
    "regr_r2(float8, float8)": (
        "CASE WHEN xx(s) = 0 THEN NULL WHEN yy(s) = 0 THEN 1 ELSE ratio(xy(s) * xy(s), xx(s) * yy(s)) END"
    ),
}
"""The result of each aggregate as a ``numeric``, from its state ``s``."""
_NAMES: Final = {call.partition("(")[0] for call in _RESULTS}
_LABEL: Final = re.compile(r"(\w+)\(float")


def are_used(case: Case) -> bool:
    """Return whether a case calls an aggregate that sums floats."""
    calls = map(_LABEL.match, tree.labels(case.sql))
    return any(call is not None and call[1] in _NAMES for call in calls)


def _definitions() -> Iterator[str]:
    yield _CREATE
    # these take a real as the float8 that it is, and not as it is printed
    widened = {
        call.replace("float8", "float4"): result
        for call, result in _RESULTS.items()
        if call not in ("sum(float4)", "sum(float8)") and "," not in call
    }
    yield "CREATE FUNCTION exact.widen(s numeric[], y float4) RETURNS numeric[] STRICT RETURN exact.add(s, y::float8)"
    for number, (call, result) in enumerate((_RESULTS | widened).items()):
        type = "float4" if call == "sum(float4)" else "float8"
        step = "widen" if call in widened else "add"
        yield f"CREATE FUNCTION exact.result{number}(s numeric[]) RETURNS {type} RETURN rounded({result})::{type}"
        yield f"""CREATE AGGREGATE exact.{call} (sfunc = exact.{step}, stype = numeric[],
            initcond = '{{0,0,0,0,0,0}}', finalfunc = exact.result{number})"""


@contextlib.contextmanager
def installed(postgres: Side) -> Iterator[None]:
    """Hide PostgreSQL's own aggregates of floats. Views that use the new ones are dropped at the end."""
    answer = postgres.ask("; ".join(_definitions()))
    if answer.error:
        raise RuntimeError(str(answer))
    try:
        yield
    finally:
        postgres.ask(_DROP)
