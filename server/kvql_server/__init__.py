"""The server of KVQL, and the store that runs inside a program. ``docs/internals/architecture.md`` describes its
packages."""
