"""Carry out the statements that write members of collections, and show heads in results.

The package ``kvql_server.collections`` stores the members, and ``sql.operators.member_tables`` reads them for a plan.
"""
