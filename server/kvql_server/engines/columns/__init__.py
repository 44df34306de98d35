"""Fields of JSON values as numpy arrays, which an engine keeps beside its pairs for fast queries."""
