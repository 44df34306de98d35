"""Execute UPDATE … SET and DELETE FROM, which change all the rows that match a condition.

Start with ``update_delete``, which runs both statements. ``assignments`` applies a SET clause, also for MERGE and ON
CONFLICT. ``document_edits`` handles REMOVE, wildcards and FOR, and ``bulk_json_set`` sets fields in many documents at
once. ``new_fields`` and ``time_format_notices`` report assignments that are probably mistakes.

The short form ``UPDATE key value`` is executed like PUT, by the ``put_*`` modules of the parent package.
"""
