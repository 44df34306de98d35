"""Execute INSERT, UPDATE and DELETE on a simple view, as the same statement on its table.

Start with ``updatable_views``, which checks the user's privileges and redirects the statement. ``column_rewriting``
replaces each column of the view with the expression behind it.
"""
