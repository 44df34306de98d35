"""Parse data files into rows, for IMPORT and for queries on files. ``kvql.files.reading`` chooses the reader.

Start with the module for your format:

- For CSV and TSV, ``sniffing`` detects the dialect, and ``delimited`` splits the text into ``blocks`` of rows.
  ``copied`` follows the rules of PostgreSQL's COPY instead.
- ``workbook`` reads a sheet of a spreadsheet.
- ``json_rows`` reads JSON and JSON Lines, once ``json_shape`` has found where the rows are.
- ``parquet`` reads Parquet files.
- ``script`` reads the statements in a script that write pairs, and rejects all others.

For CSV files and sheets, ``table`` names the columns and leaves out rows that aren't data, with the help of ``header``
and ``totals``. The package ``kvql.files.types`` then infers the column types.
"""
