"""A whole new function in one module: ``test_new_function.py`` starts a server with it."""

from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.signatures import INTEGER, TEXT, Signature

from kvql.values import Type


def initials(name: str, count: int = 3) -> str:
    return "".join([word[0].upper() for word in name.split()[:count]])


define(
    "initials",
    [Signature([TEXT, INTEGER], Type.TEXT, initials, optional=1)],
    Help("texts", "initials(name [, count])", "The first letters of the first words.", ["initials('Ann Lee')"]),
    aliases=["monogram"],
)
