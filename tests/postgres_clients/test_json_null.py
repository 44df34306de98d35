"""A column cannot tell JSON's null from SQL's NULL, so it refuses the former."""

import psycopg
import pytest
from psycopg.types.json import Jsonb

from tests.server.frontends.postgres.port import connect


@pytest.mark.long
def test_a_lone_json_null_is_refused(port):
    with connect(port) as connection:
        connection.execute("CREATE TABLE nulls (j jsonb)")
        for rows, given in (("('null')", ()), ("(%s)", [Jsonb(None)]), (", ".join(["('null'::jsonb)"] * 20), ())):
            with pytest.raises(psycopg.NotSupportedError, match="JSON null"):
                connection.execute(f"INSERT INTO nulls VALUES {rows}", given)
        assert connection.execute("INSERT INTO nulls VALUES (NULL), ('[null]')").rowcount == 2
