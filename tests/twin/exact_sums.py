"""Let PostgreSQL sum floats as KVQL does, to show that only the rounding of its steps makes a difference."""

from __future__ import annotations

from typing import Final

from tests.twin.model import Case
from tests.twin.sides import Outcome, Side

# The state has the total and the count. A float8 is a multiple of 2^-1074, which is 5^1074 / 10^1074.
_CREATE: Final = """
    CREATE SCHEMA exact;
    CREATE FUNCTION exact.add(state numeric[], x float8) RETURNS numeric[] STRICT LANGUAGE sql AS $$
        SELECT ARRAY[
            state[1] + sign(x)::numeric * (bits % 4503599627370496 + least(exponent, 1) * 4503599627370496)
                * trunc(2::numeric ^ (greatest(exponent, 1) - 1)) * trunc(5::numeric ^ 1074) * 1e-537 * 1e-537,
            state[2] + 1]
        FROM (SELECT ('x' || encode(float8send(abs(x)), 'hex'))::bit(64)::int8) AS whole (bits),
            LATERAL (SELECT bits >> 52) AS part (exponent) $$;
    CREATE FUNCTION exact.add(state numeric[], x float4) RETURNS numeric[] STRICT
        RETURN exact.add(state, x::text::float8);
    CREATE FUNCTION exact.total(state numeric[]) RETURNS float8
        RETURN CASE WHEN state[2] > 0 THEN state[1]::float8 END;
    CREATE FUNCTION exact.small_total(state numeric[]) RETURNS float4 RETURN exact.total(state)::float4;
    CREATE FUNCTION exact.mean(state numeric[]) RETURNS float8 RETURN (state[1] / nullif(state[2], 0))::float8;
    CREATE AGGREGATE exact.sum(float8) (sfunc = exact.add, stype = numeric[], initcond = '{0,0}',
        finalfunc = exact.total);
    CREATE AGGREGATE exact.sum(float4) (sfunc = exact.add, stype = numeric[], initcond = '{0,0}',
        finalfunc = exact.small_total);
    CREATE AGGREGATE exact.avg(float8) (sfunc = exact.add, stype = numeric[], initcond = '{0,0}',
        finalfunc = exact.mean);
    SET search_path = public, extensions, exact, pg_catalog"""
_DROP: Final = "RESET search_path; DROP SCHEMA exact CASCADE"


def run(postgres: Side, case: Case) -> Outcome:
    """Run a case with aggregates that hide PostgreSQL's own ``sum`` and ``avg``. They fail for NaN and infinities."""
    answer = postgres.ask(_CREATE)
    if answer.error:
        raise RuntimeError(str(answer))
    try:
        return postgres.run(case)
    finally:
        postgres.ask(_DROP)
