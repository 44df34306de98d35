"""Print the attribute names of the classes that users subclass, for the KVQL that is first on PYTHONPATH."""

import ast
import inspect
import pkgutil
import textwrap

_CLASSES = (
    "kvql.Error", "kvql.django.Cache",
    "kvql.Store", "kvql.Cache", "kvql.Queue", "kvql.Job", "kvql.Connection", "kvql.Cursor", "kvql.ConnectionPool",
    "kvql.aio.Store", "kvql.aio.Connection", "kvql.aio.Cursor",
)  # fmt: skip


def own_names(cls):
    """Return the names that a class defines, declares or assigns to ``self``, except those that can't collide."""
    names = {*vars(cls), *inspect.get_annotations(cls)}
    for node in ast.walk(ast.parse(textwrap.dedent(inspect.getsource(cls)))):
        match node:
            case ast.Attribute(ast.Name("self"), name, ast.Store()):
                names.add(name)
    mangled = f"_{cls.__name__.lstrip('_')}__"
    return {name for name in names if not name.startswith(("__", mangled, "_kvql_"))}


def main():
    classes = {pkgutil.resolve_name(title): title for title in _CLASSES}
    for cls, title in classes.items():
        # a name that Cache inherits from Store is listed only for Store
        inherited = {base for parent in cls.__mro__[1:] if parent in classes for base in parent.__mro__}
        ours = [base for base in cls.__mro__ if base.__module__.partition(".")[0] == "kvql"]
        names = {name for base in ours if base not in inherited for name in own_names(base)}
        names -= {name for base in ours if base in inherited for name in own_names(base)}
        # overriding a method of Mapping, for example, adds no name
        names -= {name for base in cls.__mro__ if base not in ours for name in vars(base)}
        for name in names:
            print(f"{title}.{name}")


if __name__ == "__main__":
    main()
