"""Undo changes to pairs and to the members of collections, and judge whether each result is certain.

Each value goes through a three-way merge of its states before the commits, after them, and now. Start with
``namespace_undo``, which reads and writes the pairs of one namespace. From there, the merge works inwards: ``pairs``
decides what happens to one pair, ``value_merge`` merges its columns or top-level fields, and ``paths`` merges one field
or item at any depth. ``members`` and ``member_merge`` handle collections.

``replay`` and ``collection_replay`` merge a row again with the requests of earlier undos. ``renames`` moves pairs back,
and follows them with ``lifelines``.

``trails`` reads the changes that each pair has had, and ``later`` tells the merge what other commits have done since.
``merge_verification`` then reports each field whose result can't be proven right.
"""
