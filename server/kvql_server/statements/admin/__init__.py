"""Statements about namespaces, indexes, users, roles and rights."""
