"""Keep a continuous backup of a folder at a URL, and restore it. ``docs/internals/format/backup.md`` has the format.

The *far end* is a folder or a prefix in S3. It has *pieces*, which are parts of the store's files, and numbered
*points*. Each point names the pieces of a whole store, and is written after them. Neither is ever changed.

- ``far_end`` repeats and limits the calls of ``in_folder`` and ``in_s3``. ``sealing`` compresses and encrypts.
- ``points`` defines the objects, and reads them. ``retention`` removes old ones, and protects those of a restore.
- ``sending`` makes one point, with the help of ``log_ends``. ``following`` repeats this until ``ending``.
- ``admission`` decides whether a store may write to a backup, with the files that ``marker_files`` keeps in its folder.
  ``heartbeat`` shows whether the last writer is alive. ``diverged_timelines`` keeps two stores apart that both claim
  the backup.
- ``follower_requests`` passes a command on to a running follower.
- ``restoring`` writes a point into a ``restore_folder``. For ``--as-of``, ``choosing`` finds the point, and
  ``rewinding`` takes its last commits back.
"""
