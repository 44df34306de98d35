"""Keep a continuous backup of a store at a URL, and restore it. ``docs/internals/format/backup.md`` has the format.

The remote storage, or *far end*, is a folder or a prefix in S3. It holds *pieces*, which are parts of the store's
files, and numbered restore *points*. Each point lists the pieces of a whole store, and is written after them. Neither
is ever changed. Start with ``points``, which defines these objects, and then read ``sending`` and ``restoring``.

- ``sending`` uploads one point, using ``log_ends`` to find the new part of the log. ``following`` repeats this until
  ``ending`` stops it, and ``follower_requests`` passes commands to the running process.
- ``restoring`` writes a point into the folder that ``restore_folder`` prepares. For ``--as-of``, ``choosing`` finds the
  point, and ``rewinding`` reverts its last commits.
- ``retention`` removes old points, and protects those that a restore is using.
- ``admission`` decides whether a store may write to a backup, using the ``marker_files`` in the store's folder.
  ``heartbeat`` shows whether the last writer is still alive, and ``diverged_timelines`` separates two stores that have
  both written to the backup.
- ``in_folder`` and ``in_s3`` implement the ``storage_interface``, and ``far_end`` adds timeouts and retries.
  ``sealing`` compresses and encrypts each object.
"""
