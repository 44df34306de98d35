"""Programs that resemble the results that 0.9.0 corrected, but for which 0.8.0 was right."""

from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq

import kvql

con = kvql.connect("store", autocommit=True, files=".")

# integers as pandas and data warehouses store them
years = {"made": [1994.0, None], "sold": pa.array([Decimal(2005), None], pa.decimal128(38, 0))}
pq.write_table(pa.table(years), "years.parquet")
con.execute("DESCRIBE 'years.parquet'")
con.execute("SELECT made / 10 * 10, sold / 10 * 10 FROM 'years.parquet'")

# array literals that were pasted with no-break spaces
con.execute("SELECT ?::text[]", ['{"a",\u00a0"b"}'])
con.execute("SELECT ?::text[]", ["{a,b}\u00a0"])
con.execute("SELECT ?::int[]", ["{1,\u00a02}"])
con.execute("SELECT ?::int[]", ["{1,\u00a0NULL}"])
con.execute("SELECT ?::inet[]", ["{10.0.0.1,\u00a010.0.0.2}"])
con.execute("SELECT ?::uuid[]", ["{\u00a0a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}"])


def balance_after_undo(later):
    con.execute("UPDATE accounts SET balance = 10.55")
    con.execute("UPDATE accounts SET balance = 100")
    [(mistake,)] = con.execute("SELECT key.revision FROM accounts")
    con.execute(f"UPDATE accounts SET balance = {later}")
    con.execute(f"RESTORE REVISION {mistake} ON CONFLICT MERGE")
    return con.execute("SELECT balance FROM accounts")


# amounts with fractions of a cent
con.execute("CREATE TABLE accounts (id serial PRIMARY KEY, balance numeric(10, 2))")
con.execute("INSERT INTO accounts (balance) VALUES (0)")
balance_after_undo("balance + 2.50 * 0.05")
balance_after_undo("(balance + 1.254)::numeric(10, 2)")
balance_after_undo("CASE WHEN id = 1 THEN (balance + 1)::numeric(10, 2) ELSE balance END")

# a migration that runs twice
con.execute("ALTER SEQUENCE IF EXISTS accounts_id_seq RENAME TO numbers")
con.execute("ALTER SEQUENCE IF EXISTS accounts_id_seq RENAME TO numbers")

# a tenant filter that relies on the filtered WITH query
conditions = {"teams": "tenant = 7", "orders": "team IN (SELECT id FROM teams)"}
query = kvql.parse_statement("WITH teams AS (SELECT * FROM teams WHERE active) SELECT * FROM orders")
kvql.unparse(kvql.filter_tables(query, lambda table: kvql.parse_expression(conditions[table.namespace.text])))

# fields and aliases that are spelled like new syntax
con.execute("""PUT a {"all": 2, "year": 1, "try_cast": 3}, b {"all": 1}""")
con.execute("SELECT key, year, try_cast, INTERVAL '6' days ORDER BY all")
con.close()
