"""Adapt to the process that hosts an application, such as a web server or a pool of workers.

Start with ``process``, which detects forks and renews whatever a child can't share with its parent. ``signals`` decides
when the application's signal handlers run, and ``threads`` runs blocking work alongside an event loop.

``uwsgi`` and ``greenlets`` handle the peculiarities of uWSGI and gevent. They import neither package, and do nothing in
other programs.
"""
