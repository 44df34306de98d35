"""Carry out the statements about schemas, enums and temporary tables. ``catalog.schemas`` has their records."""
