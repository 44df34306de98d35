"""A broad survey of everyday operations, each beside its best peer. Run it with ``python -m bench.survey``.

The other benchmarks time the work that KVQL has been tuned for. The survey looks for the ordinary variations that
miss a fast path. It only calls documented names, so it can measure an older release too.

``runner`` measures the operations, and ``report`` ranks and compares the figures. The tables of operations are in
``mappings``, ``dbapi``, ``orm``, ``command``, ``sql_ports`` and ``key_ports``. ``shop`` holds the SQL that they share.
"""
