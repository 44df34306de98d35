"""Keep the history of a folder in files of its own, the *archive*. ``docs/format/history.md`` has the format.

A *volume* has some successive steps of one namespace, sorted by key, with a list of them by revision. It is small
enough to be written from memory, so a large commit fills several. MANIFEST lists the volumes. A journal has the steps
after them.

- ``volume`` reads one volume, and ``encoding`` makes one.
- ``reading`` has the list of the volumes, and ``searching`` finds steps and commits in those of a namespace.
- ``draft`` writes new volumes to files, and ``space`` gives files up when the disk is full.
- ``keeper`` decides what is saved and what has ended, and ``editing`` changes the volumes.
- ``conversion`` reads the history that layers had before format 11.
"""
