"""Execute the commands that don't fit the usual pattern of one statement and one commit.

The modules are independent, so start with the one for your command:

- ``batches`` runs an UPDATE, DELETE or RESTORE with BATCHES as a series of commits.
- ``popping`` and ``taking`` wait for an item or a job, and ``purging`` waits until rows have left the disk.
- ``explain_dry_run`` runs a statement under EXPLAIN or DRY RUN.
- ``temp_schema_cleanup`` drops the temporary tables of sessions that have ended.
"""
