"""Rules and formats for data that the higher layers share. Nothing here needs a store.

Start with ``validation``, which checks the keys, names, values and times in every request.

- ``permitted_key_ranges`` describes the keys that a user may read and write.
- ``commit_statement_format``, ``write_metadata`` and ``read_digests`` define what a commit records for history and
  undo: its statements, what it did to each row, and what it read.
- ``sameness`` decides whether a value has changed.
- ``redis_texts`` converts between Redis strings and KVQL values.
- ``common_errors`` builds the errors that many statements raise.
"""
