"""Describe a write that changes only when pairs expire. Their old and new values cannot show that."""

from __future__ import annotations

from kvql import ast
from kvql.printer import unparse


def change_of(write: ast.Statement) -> str | None:
    """Return what happens to each pair, or None for any other write."""
    match write:
        case ast.Persist():
            return "no expiry"
        case ast.Expire(ttl=ttl):
            return f"expires in {unparse(ttl)}"
        case ast.Update(assignments=[ast.Assignment(ast.Column(("key", "ttl" | "expires_at" as name)), value)]):
            return f"key.{name} = {unparse(value)}"
    return None
