"""Execute the statements for schemas, enums and temporary tables. ``catalog.schemas`` defines their records.

Start with ``statements``, which creates, alters and drops schemas. ``enums`` does the same for enum types, and
``temporary`` manages a session's temporary schema. ``granting`` and ``owning`` handle privileges and owners, and
``restoring`` gives a restored table the schema and enums that it needs.
"""
