"""The process and the machine that it runs on: settings, time, logging, certificates and resource limits.

This is the server's lowest layer, so every other package may import it. Start with ``settings``, which defines each
setting and its default. ``config`` reads the settings from flags, the environment and a file, and ``reloading`` reads
them again after SIGHUP.

- ``clock`` provides the store's time, which tests can control.
- ``audit`` writes the server's log, and ``figures`` has the counters for SHOW STATUS and ``/metrics``.
- ``user_limits`` limits what each user may consume, and ``budget`` decides how much memory a store may use.
  ``temporary`` spills data that doesn't fit to a file.
- ``certs`` creates and renews TLS certificates, and ``exits`` defines the exit codes.
- ``os_calls`` has the file and lock operations that differ between operating systems.
"""
