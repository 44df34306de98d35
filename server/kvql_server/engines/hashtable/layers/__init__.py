"""Keep the pairs of a store in files, and only a part of them in memory. ``docs/format/layer.md`` has the
format.

A *layer* is a file with the changes between two revisions. It never changes. A table has the changes after the newest
layer, and asks the layers for all other keys, the newest one first.

- ``file`` reads a layer, and ``writer`` writes one.
- ``stack`` combines the layers of a store: their pairs, their history, and their times of expiry.
- ``stored_index`` reads and writes the entries of indexes.
- ``resident`` decides what stays in memory, and moves the tables onto newer layers.
- ``saving`` writes the changes of a store as a layer. ``merging`` makes one layer of several.
- ``room`` keeps both out of the disk space that writes need.
- ``engine`` decides when these things happen, and changes MANIFEST. ``served`` does the same in a server.
"""
