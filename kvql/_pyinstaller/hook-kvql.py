"""Tell PyInstaller about the modules that KVQL imports by name, and about its data files."""

from pathlib import Path

from PyInstaller.utils.hooks import collect_data_files, get_package_paths

# PyInstaller still finds these if the program imports them. Listing them would bundle Django, a web server and more.
_LEFT_OUT = (
    "kvql._pyinstaller",
    "kvql.django",
    "kvql.pygments_lexer",
    "kvql.sqlalchemy_dialect",
    "kvql_server.frontends.gateway",
    "kvql_server.frontends.grpc",
    "kvql_server.frontends.http",
    "kvql_server.frontends.postgres",
    "kvql_server.frontends.redis",
    "kvql_server.main",
    "kvql_server.serving",
    "kvql_server.start",
    "kvql_server.tools",
)


def _modules(package: str) -> list[str]:
    """List the modules of a package by their files, because importing some of them needs an optional package."""
    parent, folder = get_package_paths(package)
    files = (path.relative_to(parent).with_suffix("") for path in Path(folder).rglob("*.py"))
    names = (".".join(file.parts).removesuffix(".__init__") for file in files)
    return [name for name in names if not name.startswith(_LEFT_OUT) and not name.endswith(".__main__")]


hiddenimports = [*_modules("kvql"), *_modules("kvql_server")]
datas = [*collect_data_files("kvql", includes=["**/*.lark"]), *collect_data_files("kvql_server", includes=["**/*.txt"])]
