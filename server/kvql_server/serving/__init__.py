"""Start and stop a server. This is the only package that knows all the frontends.

Start with ``running``, which lists the steps in order: ``store`` opens the store, ``first_users`` creates the initial
users, and ``ports`` and ``http_port`` start listening. ``backup_process`` keeps a continuous backup running, and
``damage`` reports damaged files.
"""
