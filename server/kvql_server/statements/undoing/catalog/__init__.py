"""Merge, write and validate the definitions of tables, views, sequences, schemas and enums."""
