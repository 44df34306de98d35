"""A program that uses the features of 0.9.0, including an undo near a result that 0.9.1 corrected."""

import kvql

con = kvql.connect("store", autocommit=True)

# cleaning data
con.execute("CREATE TABLE raw (id int PRIMARY KEY, qty text, day text)")
con.execute("INSERT INTO raw VALUES (1, '5', '03/01/2027'), (2, 'many', 'soon'), (3, '07', NULL)")
con.execute("CREATE INDEX ON raw ((TRY_CAST(qty AS int)))")
con.execute(
    "CREATE VIEW clean AS SELECT id, TRY_CAST(qty AS int) AS qty, try_strptime(day, '%d/%m/%Y') AS day FROM raw"
)
con.execute("SELECT id, year(day) FROM clean WHERE qty IN (5, 7) ORDER BY ALL")
con.execute("SELECT arg_max(id, qty), count_if(qty IS NULL) FROM clean")

# a migration whose casts keep the value that an undo restores
con.execute("CREATE TABLE stock (id int PRIMARY KEY, n numeric)")
con.execute("INSERT INTO stock VALUES (1, 10), (2, 2.5)")
con.execute("UPDATE stock SET n = 17 WHERE id = 1")
[(mistake,)] = con.execute("SELECT key.revision FROM stock WHERE id = 1")
con.execute("ALTER TABLE stock ALTER n TYPE numeric USING n::int")
con.execute("UPDATE stock SET n = n + 1")
con.execute(f"RESTORE REVISION {mistake} ON CONFLICT MERGE")
con.execute("SELECT * FROM stock ORDER BY id")

# repeating the undo changes nothing
con.execute(f"RESTORE REVISION WHERE revision = {mistake} AND NOT undone() ON CONFLICT MERGE")
con.execute("SELECT * FROM stock ORDER BY id")
con.close()

with kvql.open("store") as store:
    emails = store.queue("emails", timeout=30)
    emails.push({"to": "ann"})
    job = emails.take()
    assert job.value == {"to": "ann"}
    job.done()
