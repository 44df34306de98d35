"""Statements that read pairs by a condition: SELECT, ASSERT and WATCH."""
