"""Number the pairs of a table as rows, so that queries can keep columns beside them. This package imports numpy."""
