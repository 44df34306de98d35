"""Make a one-off copy of a store that may be in use, as ``kvql-server backup`` does.

Start with ``backup``. It reads the store through ``live_source``, copies its files in small pieces (``file_copy``), and
writes them to one of the ``destinations``: a new folder, or an empty prefix in etcd.

``point_in_time`` copies the store as it was at an earlier revision or time, and ``folder_writer`` writes pairs as a new
store. ``conversion_losses`` lists what is lost in a copy to another kind of storage.

The package ``continuous_backup`` keeps a backup up to date instead.
"""
