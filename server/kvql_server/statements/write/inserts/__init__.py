"""Execute INSERT, including ON CONFLICT.

Start with ``insert``, which runs the statement. ``insert_rows`` reads its rows from VALUES or a SELECT, and converts
them to pairs. ``bulk_encoder`` does that for many rows at once, and ``generated_keys`` gives keys to rows that have
none. ``write.row_writer`` then stores the rows.

For ON CONFLICT, ``conflict_indexes`` finds the unique indexes that the clause covers, and ``on_conflict`` decides what
happens to a row that already exists. ``upsert_undo_metadata`` records what an undo needs to know about an upsert.
"""
