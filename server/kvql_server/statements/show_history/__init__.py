"""List the commits of a store: SHOW HISTORY.

Start with ``statement``. The engine keeps a history for each storage, and one for the definitions. ``merging`` joins
them by revision. ``history_visibility`` decides what the user may see, ``commits`` describes one commit, and
``condition`` tests WHERE, with the ``keys`` of a commit if it names them.

``sql.history.statement_text`` prints each request that writes, without its values. The text comes from the request, so
a client cannot forge it, and a prepared statement prints it once. The engine keeps it with the history of each changed
namespace, and never with a pair, which would outlive it. The same holds for the *origin*, which ``request.origin``
makes from the session's id and from what its client claims.

Each step of the history can also have *facts*: the row's earlier key, and how each part was written
(``model.write_metadata``, ADR 69). ``sql.history.effects`` finds them in the assignments, and ``row_facts`` reads them
for undo and PURGE. The statements have facts too, among them the paths that they have read: ``sql.history.actions``
finds some in the request, and ``sql.planning.write_column_usage`` the others in the plan. ``recorded`` parses only the
texts of older releases. ``row_similarity`` compares a deleted row with an inserted one.

There is no second log of commits. ``statements.show_history`` merges the histories of the namespaces that the user may
read with that of the definitions. So a commit ends with these histories, and a history is read only when the list
reaches its newest commit. For a condition on a few keys, ``show_history.keys`` reads their history, and the other
commits are skipped. A text that names a purged table is hidden at once, but stays on the disk with the history of the
other tables that its commit changed.
"""
