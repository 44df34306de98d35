"""Carry out the commands that don't fit the usual pattern of one statement and one commit.

- ``batches`` makes many commits.
- ``popping`` and ``taking`` wait for an item or a job, and ``purging`` waits until rows have left the disk.
- ``explain_dry_run`` runs a statement under EXPLAIN or DRY RUN.
- ``temp_schema_cleanup`` drops the temporary tables of sessions that have ended.
"""
