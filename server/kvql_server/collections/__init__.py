"""Lists, sets, sorted sets, large hashes and streams. They consist of ordinary pairs
(``docs/internals/format/collections.md``).

A collection has a *head*: the pair under its key, with its kind, its size and its time to live. Each *member* is a pair
in a second storage of the namespace. ``RPUSH jobs a b`` writes three pairs::

    main            jobs                       {"collection": "list", "size": 2}
    main/members    jobs ␁ l 5000…070000000    'a'
    main/members    jobs ␁ l 5000…070000001    'b'

Every change of a member also writes the head. So the guard, the lock and the rights of the head cover the collection.

    heads, layout            the values of heads; the keys and values of members
    member_pairs             reads and writes the pairs of one collection in a transaction
    orphaned_member_cleanup  the rule for statements that write a head as they write any pair
    base, kinds              the part that all kinds share; opening and copying a collection of any kind
    lists, sets, sorted_sets, hashes, streams
    sorted_set_ties          sorts the long members of a sorted set that have one score
    expiring                 removes the members after their head has expired, or for an eviction
    restoring                RESTORE … AS OF. The undo of commits is in ``statements.undoing.values.members``
    checking                 finds heads and members that disagree
"""
