"""With the GRANT from the upgrade notes, a user with a prefix privilege shares results and invalidations."""

import given

import kvql


def price(item):
    return prices[item]


prices = {"tea": 3}
server = given.new_server()
login = {"password": given.PASSWORD, "ca": str(server.ca)}
owner = kvql.Cache(server.url, **login)
owners_price = owner.memoize()(price)
owners_price("tea")
with owner.connection() as con:
    con.execute(f"CREATE USER ann PASSWORD '{given.PASSWORD}'")
    con.execute("GRANT WRITE ON NAMESPACE cache WHERE KEY LIKE 'program.price%' TO ann")
    con.execute("GRANT READ ON NAMESPACE cache_memoized TO ann")

ann = kvql.Cache(f"kvql://ann@localhost:{server.port}", **login)
anns_price = ann.memoize()(price)
prices["tea"] = 4
assert anns_price("tea") == 3
owner.delete(owners_price.cache_key("tea"))
assert anns_price("tea") == 4
ann.close(), owner.close()
