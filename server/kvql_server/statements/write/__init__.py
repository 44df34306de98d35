"""Statements that write pairs: PUT, INSERT, UPDATE, DELETE FROM and RESTORE."""
