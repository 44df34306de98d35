"""Start and stop a server. Only this package knows all the frontends.

``running`` has the steps in their order. It opens the ``store``, creates the ``first_users``, and opens the ``ports``.
``backup_process`` keeps a continuous backup running.
"""
