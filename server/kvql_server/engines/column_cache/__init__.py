"""Number the pairs of a table as rows, so that queries can cache its fields as columns. This package imports numpy.

A *frame* holds this numbering, and ``sql.vectors`` keeps the columns alongside it. Start with ``frame``, which handles
a table in memory. ``stored_frame`` does the same for a table whose pairs stay on disk, and reads them in ``segments``.
``json_splitting`` splits many documents into their fields at once, and ``packed`` encodes one field as a column for
storage.
"""
