"""Run prepared statements, and other short operations that can skip the general path (ADR 31)."""
