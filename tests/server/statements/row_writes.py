"""Every way to store a number in an ``integer`` column. Each function returns the cursor of its last statement."""

from pathlib import Path

SETUP = """
CREATE TABLE r (id integer PRIMARY KEY, n integer);
INSERT INTO r SELECT id, 1 FROM generate_series(1, 100) id;
CREATE NAMESPACE declared (n integer);
CREATE TABLE parent (id bigint PRIMARY KEY);
CREATE TABLE child (id integer, n integer REFERENCES parent ON UPDATE CASCADE);
INSERT INTO parent VALUES (1);
INSERT INTO child VALUES (1, 1);
USE declared;
"""


def run(*statements):
    def write(con, number):
        Path("rows.csv").write_text("id,n\n" + "".join(f"{id},{number}\n" for id in range(101, 200)))
        return [con.execute(text.replace("#", str(number))) for text in statements][-1]

    return write


def prepared(text, argument=int):
    return lambda con, number: [con.execute(text, [argument(n)]) for n in [*range(12), number]][-1]


def many(text, parameters):
    return lambda con, number: con.executemany(text, [parameters(id, number) for id in range(101, 200)])


def in_transaction(con, number):
    with con.transaction():
        return con.execute("UPDATE r SET n = ?", [number])


WAYS = {
    "INSERT": run("INSERT INTO r VALUES (0, #)"),
    "bulk INSERT": run("INSERT INTO r VALUES " + ", ".join(f"({id}, #)" for id in range(101, 200))),
    "INSERT SELECT": run("INSERT INTO r SELECT -id, # FROM r"),
    "ON CONFLICT": run("INSERT INTO r VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET n = #"),
    "MERGE": run("MERGE INTO r USING parent p ON r.id = p.id WHEN MATCHED THEN UPDATE SET n = #"),
    "UPDATE": run("UPDATE r SET n = # WHERE id = 1"),
    "bulk UPDATE": run("UPDATE r SET n = CASE id WHEN 90 THEN # ELSE 2 END"),
    "batches": run("UPDATE r SET n = CASE id WHEN 30 THEN # ELSE 2 END BATCHES OF 20"),
    "WITH": run("WITH w AS (UPDATE r SET n = # RETURNING id) SELECT count(*) FROM w"),
    "DRY RUN": run("DRY RUN UPDATE r SET n = #"),
    "transaction": in_transaction,
    "COPY": run("COPY r FROM 'rows.csv' (FORMAT csv, HEADER)"),
    "IMPORT": run("IMPORT FROM 'rows.csv' INTO r"),
    "ALTER TYPE": run("ALTER TABLE r ALTER COLUMN n TYPE smallint USING #"),
    "ADD COLUMN": run("ALTER TABLE parent ADD COLUMN n integer DEFAULT #"),
    "generated": run("CREATE TABLE g (a int, n int GENERATED ALWAYS AS (a * #) STORED)", "INSERT INTO g VALUES (1)"),
    "cascade": run("UPDATE parent SET id = #"),
    "PUT": run('PUT a {"n": #}'),
    "many PUTs": many("PUT ? ?", lambda id, n: (f"k{id}", {"n": n})),
    "many INSERTs": many("INSERT INTO r VALUES (?, ?)", lambda id, n: (id, n)),
    "prepared INSERT": prepared("INSERT INTO declared (n) VALUES (?)"),
    "prepared UPDATE": prepared("UPDATE r SET n = ? WHERE id = 1"),
    "prepared UPSERT": prepared("UPSERT a ?", lambda n: {"n": n}),
}
