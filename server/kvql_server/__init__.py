"""The server of KVQL, and the store that runs inside a program. ``docs/architecture.md`` describes its packages."""
