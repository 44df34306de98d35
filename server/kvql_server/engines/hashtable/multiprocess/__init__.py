"""Let several programs use one folder. ``docs/internals/format/folder.md`` has the protocol.

Each program has its own tables, and all append to one log in turn. They map one small file, SHARED, into memory. Its
word END is the position up to which the log is written. Suppose that program A puts ``x``, and program B reads it:

1. A calls ``Sharing.hold``, which takes the lock WRITE and applies the commits that A has not seen yet.
2. A commits, and calls ``Sharing.release``. This syncs the log, then writes the new position to END, and unlocks.
3. Before each statement, B calls ``Sharing.follow``, or ``renew`` for a prepared one. **It learns of the write because
   END differs from the position that it has seen.** No message is sent.
4. ``Following`` reads the new records from the log file, and applies them to B's tables.

With ``sync="interval"``, A publishes without the sync, and says so in the word LATE. ``late_syncs`` syncs a second
later. If B has ``always``, it syncs the file itself before it applies such records.

If the records are gone, because layers have replaced them, B reads the store again and swaps the new parts in. Open
snapshots keep the old tables. If A dies while it has the lock, the next program repairs the end of the log.

Start with ``writers``, which defines ``Sharing`` and manages the lock WRITE. ``following`` reads the log.
``manifest_lock`` manages the lock MERGE, under which maintenance and ``bulk`` change MANIFEST. Call all of them from
one thread at a time.
"""
