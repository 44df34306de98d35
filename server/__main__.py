"""``python server`` starts the command without an installation; see ``kvql_server.main``."""

from kvql_server.start import main

main()
