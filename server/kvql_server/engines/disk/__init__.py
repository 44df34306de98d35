"""The files of a store, apart from checkpoints: the operations on them, the log and MANIFEST."""
