"""What the server needs of its process and machine: settings, clock, log, certificates and exit codes."""
