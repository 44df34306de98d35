"""Merge the values of pairs and the members of collections, and judge whether each result is certain."""
