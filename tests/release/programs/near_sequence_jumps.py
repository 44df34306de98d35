"""A committed transaction keeps the numbers that it took above its own row, even if it has removed that row."""

import kvql

con = kvql.connect("store")
con.execute("CREATE TABLE inbox (id serial PRIMARY KEY, subject text)")
con.execute("CREATE TABLE archive (id int PRIMARY KEY, subject text)")
con.commit()

# load messages, some of which already have a number, and archive them in the same transaction
con.execute("INSERT INTO inbox VALUES (2, 'migrated')")
con.execute("INSERT INTO inbox (subject) VALUES ('new') RETURNING id")
con.execute("WITH moved AS (DELETE FROM inbox WHERE true RETURNING *) INSERT INTO archive SELECT * FROM moved")
con.commit()
con.execute("INSERT INTO inbox (subject) VALUES ('a'), ('b') RETURNING id")
con.execute("INSERT INTO archive SELECT * FROM inbox")
con.commit()

# move the numbering ahead with a placeholder
con.execute("INSERT INTO inbox VALUES (999, 'placeholder')")
con.execute("SELECT nextval('inbox_id_seq')")
con.execute("DELETE FROM inbox WHERE id = 999")
con.commit()
con.execute("INSERT INTO inbox (subject) VALUES ('c') RETURNING id")
con.commit()
con.close()
