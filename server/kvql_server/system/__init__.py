"""The process and its machine: settings, clock, log, certificates and exit codes."""
