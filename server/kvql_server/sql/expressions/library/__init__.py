"""Compute the operators, aggregates, casts and text patterns of the query language, define its sort order, and hold
the records of its functions. Nothing here depends on a request."""
