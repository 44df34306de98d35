"""Execute the statements that write the members of collections.

Start with ``inserting``, which handles INSERT INTO MEMBERS OF. ``changing`` has the matching UPDATE and DELETE, and
``queues`` has PUSH and POP. The package ``kvql_server.collections`` stores the members, and
``sql.operators.member_tables`` reads them for a plan.
"""
