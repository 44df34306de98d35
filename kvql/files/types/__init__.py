"""Give the cells of a CSV file or a sheet their types.

``tables`` reads the table twice. The first time, ``survey`` counts what the cells of each column look like, and
decides. The second time, ``columns`` converts them. ``numbers`` and ``times`` know the spellings. All work on whole
columns of a block, and look at single cells only if a column is unusual.
A query converts only the columns that it names.
"""
