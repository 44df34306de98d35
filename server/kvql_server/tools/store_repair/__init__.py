"""Repair a damaged store, for ``kvql-server verify --repair``.

Start with ``repair_plan``, which makes the repairs for which there is only one safe way. ``rebuild_manifest`` writes a
new MANIFEST, the list of the store's files. ``mend_layers`` corrects the header or directory of a layer.

Damaged blocks of pairs are only removed with ``--discard-damaged``, which ``discard_damaged`` implements:

- ``placeholder_layers`` stands in for layers that can't be opened.
- ``salvage`` and ``salvage_history`` work out which pairs and which history survive.
- ``discard_report`` tells the operator what will be lost, before anything is changed.
- ``repair_collections`` makes the collections consistent again afterwards.

After a repair, the first process that needs an index rebuilds it, which takes about 100 bytes of memory per pair.
"""
