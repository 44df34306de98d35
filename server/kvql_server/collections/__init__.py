"""Store lists, sets, sorted sets, large hashes and streams as ordinary pairs.

A collection has a *head*: the pair under its key, which holds its kind, its size and its time to live. Each *member* is
a pair in a second storage of the namespace (``docs/internals/format/collections.md``). ``RPUSH jobs a b`` writes three
pairs::

    main            jobs                       {"collection": "list", "size": 2}
    main/members    jobs ␁ l 5000…070000000    'a'
    main/members    jobs ␁ l 5000…070000001    'b'

Every change to a member also writes the head, so the head's guard, lock and privileges cover the whole collection.

Start with ``base``, which has what all kinds share, and then read one kind: ``lists``, ``sets``, ``sorted_sets``,
``hashes`` or ``streams``. ``kinds`` opens or copies a collection of any kind.

- ``heads`` encodes the value of a head, and ``layout`` the keys and values of members.
- ``member_pairs`` reads and writes the pairs of one collection in a transaction.
- ``sorted_set_ties`` sorts the long members of a sorted set that have the same score.
- ``orphaned_member_cleanup`` keeps the members consistent when a statement writes a head like any other pair.
- ``expiring`` removes the members after their head has expired or been evicted.
- ``restoring`` handles RESTORE … AS OF. Commits are undone by ``statements.undoing.values.members``.
- ``checking`` finds heads and members that disagree.
"""
