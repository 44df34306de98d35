"""Keep the pairs of a store in files, and only a part of them in memory. ``docs/format/layer.md`` and ``map.md`` have
the format.

A *layer* is a file of bounded size with sorted pairs. It never changes. The *map* records which of their rows count. A
table has the changes after the newest layer, and asks the layers for all other keys.

- ``file`` reads a layer, and ``writer`` writes one. ``output`` divides pairs among new layers.
- ``stack`` reads the map and the saves since. ``levels`` reads one namespace or index from many layers.
- ``stored_index`` reads and writes the entries of indexes.
- ``resident`` decides what stays in memory, and moves the tables onto newer layers.
- ``saving`` writes the changes of a store as layers, and ``bulk`` those of one large commit.
- ``merger`` runs merges: ``choosing`` and ``erasure`` find the work, ``merging`` makes a step, ``draft`` edits the map.
- ``room`` keeps all of this out of the disk space that writes need.
- ``engine`` decides when these things happen, and changes MANIFEST. ``served`` does the same in a server.
"""
