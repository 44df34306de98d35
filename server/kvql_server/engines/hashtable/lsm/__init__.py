"""Read and write the files of a folder's LSM tree. ``docs/internals/format/layer.md`` and ``map.md`` have the format.
``persistence`` names these files in MANIFEST, and ``maintenance`` decides when.

A *layer* is a file of bounded size with sorted pairs: an SSTable. It never changes. The *map* records which of their
rows count. A table has the changes after the newest layer, and asks the layers for all other keys.

Suppose that the lower level has ``a`` to ``m`` in layer 1, and ``n`` to ``z`` in layer 2. The upper level has a
tombstone for ``c`` and a new ``p``, in layer 3. A look-up of ``c`` ends at the tombstone. One of ``q`` misses in layer
3, and then reads one block of layer 2. A scan merges both levels, and takes the upper row if two have the same key.

Start with ``file`` for a single layer, and then read ``levels`` and ``stack`` to see how layers combine.

- ``file`` reads a layer, and ``writer`` writes one. ``output`` divides pairs among new layers.
- ``stack`` reads the map and the saves since. ``levels`` reads one namespace or index from many layers.
- ``stored_index`` reads and writes the entries of indexes.
- ``bulk`` writes one large commit as layers.
- ``choosing`` and ``erasure`` find the layers to compact, ``merging`` runs one step of the compaction, and
  ``level_map_edits`` edits the map.
"""
