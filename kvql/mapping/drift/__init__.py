"""Schema drift: a stored document has different fields from the class that reads it.

This happens when a class changes between releases of an application. Reading still succeeds, because unknown fields are
ignored and new fields get their defaults. But saving the object would drop the former, and SQL can't see the latter.

- ``detection`` finds the differences. It runs for every read, so it first tries a check that runs in C.
- ``changes`` works out what probably happened to the class: a field was added, removed or renamed.
- ``statements`` writes the statement that makes the same changes to the stored data.

Start with ``monitor``, which combines these steps and warns once about each difference.
"""
