"""Adapt to the programs that run an application: web servers and pools of workers.

``process`` notices forks. ``uwsgi`` and ``greenlets`` contain what is special about uWSGI and gevent. They import
neither of these, and do nothing in other programs. ``signals`` decides when the application's signal handlers run.
"""
