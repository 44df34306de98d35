"""Carry out PURGE FROM, which erases rows with all their earlier versions.

The history knows only keys. A row is one or more *lives*: the states of one key from an insertion to a deletion. A key
may have had other rows before and since, and these keep their history.

Start with ``statement``, which runs these phases:

1. ``statement`` finds the deleted rows that match, and deletes the present ones as DELETE does.
2. ``row_lifetimes`` reads their lives. ``plan`` adds those of the same rows: from before a restored deletion, and from
   before a change of the primary key, which the facts of a row record. For rows without such a fact, ``moves`` compares
   values, and ``commit_key_effects`` says what the statements of a commit allow. ``grown_hashes`` links a document to
   the collection that it has become.
3. ``references`` follows foreign keys into the history of other tables.
4. The commit has a mark for each key (``engines.erasures``). ``executor.commands.purging`` then waits for the files.

PURGE HISTORY plans the same erasure for every key with a matching version, and then takes the present states out of the
plan. It follows no foreign keys, and records the gaps in ``sql.history.erased_versions``.

In the engine, ``journal_erasing`` takes the marked states out of the journal, and ``history_archive.hiding`` out of all
reads of the archive. The next save rewrites the volumes that contain them. ``lsm.purging`` makes the layers with the
keys overdue, and erasure rewrites these (ADR 61).
"""
