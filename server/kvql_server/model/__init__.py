"""Rules for keys, names and values that need no store."""
