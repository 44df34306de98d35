"""Run statements for the shell, whether they come from a file, the command line or the prompt.

Start with ``script``, which extends the runner in ``kvql.scripts`` to print results and errors. ``sources`` opens its
input, and ``transfer`` runs IMPORT and EXPORT.

- At the prompt, ``questions`` asks for confirmation before a large change, and ``side_effects`` finds the effects that
  a statement's text doesn't show. ``undo`` tells the user how to revert a change, and ``habits`` handles commands that
  were meant for other tools.
- ``preview`` implements ``--preview``, ``skipping`` implements ``--from``, and ``given_values`` reads ``--set-json``
  and ``--set-file``.
- ``data_file`` and ``file_store`` open a data file in place of a store, as in ``kvql orders.csv``.
"""
