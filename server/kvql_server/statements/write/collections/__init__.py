"""Carry out the statements that write members of collections.

The package ``kvql_server.collections`` stores the members, and ``sql.operators.member_tables`` reads them for a plan.
"""
