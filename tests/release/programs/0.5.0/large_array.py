"""A user with 64 MB builds an array of 19 MB."""

import given

server = given.empty_server()
with server.connect() as admin:
    admin.execute("ALTER USER other SET (memory = '64MB')")
con = server.connect("main", user="other")
con.execute("PUT a ?", ["a" * 1000])
items = ", ".join(f"repeat(value, {3800 + number})" for number in range(5))
con.execute(f"SELECT cardinality(ARRAY[{items}]) FROM main").fetchall()
con.close()
