"""Find the target and the password on the command line, or else in the environment or the configuration file.

The file is TOML. Its path is ``KVQL_CONFIG``, or ``config.toml`` in the user's configuration folder::

    url = "kvql://ann@localhost:7443/shop"
    ca = "certs/ca.pem"     # relative to this file
    password = "…"          # refused if others can read the file
    format = "table"
    pager = "less -SR"
    editing_mode = "vi"
    multi_line = true       # SQL waits for its ;

    [targets]               # kvql @prod
    prod = "kvql://ann@db.example.com/shop"

``tomllib`` and ``pathlib`` are imported only if they are needed, so that short commands start fast.
"""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql_shell.exits import Misuse

if TYPE_CHECKING:
    from pathlib import Path

    from kvql.transport.target import Target as ParsedTarget

MEMORY: Final = ":memory:"
EDITING_MODES: Final = ("emacs", "vi")
_DEFAULT_FOLDER: Final = ".config/kvql"


@dataclass(frozen=True, slots=True)
class Config:
    """The settings of the configuration file. A setting that is not in the file has the default."""

    url: str | None = None
    ca: str | None = None
    password: str | None = None
    format: str | None = None
    pager: str | None = None
    editing_mode: str | None = None
    multi_line: bool = False
    targets: Mapping[str, str] = field(default_factory=dict)
    """The addresses of servers and stores, by the names that the user has given them."""


class ConfigError(Misuse):
    """Raised if the configuration file or the password file cannot be used."""


def in_home(find_folder: Callable[[], Path], name: str) -> Path | None:
    """Return the path of a file in one of the user's folders, or None if the user has no home."""
    try:
        folder = find_folder()
    except RuntimeError:
        return None
    # older releases of platformdirs raise nothing, and leave the tilde in the path
    return None if folder.parts[:1] == ("~",) else folder / name


def _has_default_folder(environ: Mapping[str, str]) -> bool:
    """Return whether this is Linux, and no environment variable moves the configuration."""
    is_moved = bool(environ.get("KVQL_CONFIG")) or "XDG_CONFIG_HOME" in environ
    return not is_moved and os.name == "posix" and os.path.exists("/proc")


def config_path(environ: Mapping[str, str]) -> Path | None:
    """Return the path of the configuration file, which need not exist. A user without a home has none."""
    from pathlib import Path

    named = environ.get("KVQL_CONFIG")
    if named:
        return Path(named)
    if _has_default_folder(environ):
        # do not use the package platformdirs: it returns the same path, but importing it takes time
        return in_home(Path.home, f"{_DEFAULT_FOLDER}/config.toml")
    import platformdirs

    return in_home(lambda: platformdirs.user_config_path("kvql"), "config.toml")


def load(environ: Mapping[str, str]) -> Config:
    """Read the configuration file. It may be missing, unless ``KVQL_CONFIG`` names it."""
    if _has_default_folder(environ) and not os.path.isdir(os.path.expanduser(f"~/{_DEFAULT_FOLDER}")):
        return Config()
    path = config_path(environ)
    # HOME may be /dev/null, or the closed folder of another user
    if path is None or not (environ.get("KVQL_CONFIG") or os.path.isdir(path.parent)):
        return Config()
    try:
        with path.open("rb") as file:
            mode = stat.S_IMODE(os.fstat(file.fileno()).st_mode)
            data = file.read()
    except FileNotFoundError:
        if environ.get("KVQL_CONFIG"):
            raise ConfigError(f"{path}: no such file") from None
        return Config()
    except OSError as e:
        raise ConfigError(f"{path}: {e.strerror}") from None
    import tomllib

    from kvql.files import text

    try:
        content = tomllib.loads(text.settings(data))
    except ValueError as e:
        raise ConfigError(f"{path}: not valid TOML: {e}") from None
    for name, value in content.items():
        if name not in Config.__slots__:
            raise ConfigError(f"{path}: unknown setting '{name}'; the settings are {', '.join(Config.__slots__)}")
        values = value.values() if name == "targets" and isinstance(value, dict) else (value,)
        if name == "multi_line":
            if not isinstance(value, bool):
                raise ConfigError(f"{path}: '{name}' must be true or false")
        elif not all(isinstance(each, str) for each in values):
            raise ConfigError(f"{path}: '{name}' must be a string")
    if "password" in content and os.name == "posix" and mode & 0o077:
        raise ConfigError(f"{path} contains a password and is readable by other users; run: chmod 600 {path}")
    if content.get("editing_mode", "vi") not in EDITING_MODES:
        raise ConfigError(f"{path}: 'editing_mode' must be {' or '.join(EDITING_MODES)}")
    _check_paths(path, content)
    return Config(**content)


def _check_paths(path: Path, content: dict[str, Any]) -> None:
    """Make ``ca`` a full path, and refuse relative folders that do not exist.

    A relative ``ca`` begins at the configuration file, because anybody could plant a certificate in the working folder.
    A relative folder begins at the working folder, so it would create another store in each one.
    """
    from kvql.transport.target import parse_target

    if content.get("ca"):
        content["ca"] = str(path.absolute().parent / os.path.expanduser(content["ca"]))
    urls: dict[str, str] = {**content.get("targets", {}), **({"url": content["url"]} if "url" in content else {})}
    targets = [(name, parse_target(url)) for name, url in urls.items() if not url.startswith("@")]
    folders = [(name, target.place) for name, target in targets if target.kind == "folder"]
    for name, place in folders:
        if not os.path.isabs(os.path.expanduser(place)) and not os.path.isdir(place):
            raise ConfigError(f"{path}: '{name}' is a relative path, \"{place}\"; use an absolute path")


@dataclass(frozen=True, slots=True)
class Target:
    """The server or store that the user has named, as text.

    ``named`` is False if the user has named none. Then a store in memory is used.
    """

    text: str
    named: bool = True
    name: str = ""
    """The name of the target in the configuration file, if the user has written ``@name``."""

    @property
    def parsed(self) -> ParsedTarget:
        """The parts of the address, such as host and port. Raises 08001 if it is invalid, or probably misspelt."""
        from kvql.transport.target import is_missing_name, parse_target

        parsed = parse_target(self.text)
        if is_missing_name(self.text):
            raise errors.error(
                errors.CANNOT_CONNECT,
                f"folder {self.text} does not exist",
                hint=f"to create a new store, use ./{self.text}",
            )
        return parsed

    @property
    def is_missing(self) -> bool:
        """Whether the store that the user has named does not exist, and the name may be a typing error."""
        from kvql.transport.target import is_missing_name

        if is_missing_name(self.text):
            return True
        if os.path.exists(os.path.expanduser(self.text)) or "://" in self.text or self.text == MEMORY:
            return False
        from kvql_shell.guesses import is_data_name, is_statement

        if not self.text.startswith("kvql+file:") and is_data_name(self.text):
            return True
        # a statement such as SELECT 4/2 contains a slash, but is not a path
        return any(map(str.isspace, self.text)) and is_statement(self.text)

    @property
    def is_new(self) -> bool:
        """Whether the user has named a folder that contains no store yet, or does not exist."""
        from kvql.transport.target import lacks_store

        return self.parsed.kind == "folder" and lacks_store(self.parsed.place)

    def check_exists(self) -> None:
        """Raise 08001 if the user has named a folder without a store."""
        if self.is_new:
            from kvql_shell.guesses import similar

            place = self.parsed.place
            raise errors.error(errors.CANNOT_CONNECT, f"there is no store in {place}{similar(place)}")

    @property
    def holds_password(self) -> bool:
        return self.parsed.password is not None


def target(argument: str | None, environ: Mapping[str, str], config: Config) -> Target:
    """Return the server or store to use.

    This is ``argument``, or else the variable ``KVQL_URL``, or else ``url`` in the configuration file, or else
    ``:memory:``. A name such as ``@prod`` stands for the address that the configuration file has for it.
    """
    text = argument or environ.get("KVQL_URL") or config.url
    if text and text.startswith("@"):
        if text[1:] not in config.targets:
            known = ", ".join(f"@{name}" for name in config.targets) or "none"
            raise Misuse(f"target {text} is not defined in the configuration file; available targets: {known}")
        if address := config.targets[text[1:]]:
            return Target(address, name=text[1:])
        text = None
    return Target(text) if text else Target(MEMORY, named=False)


def password_file(path: str) -> str:
    """Read a password from the first line of a file. Refuse a file that others can read."""
    from kvql.files.text import first_line

    try:
        with open(path, "rb") as file:
            mode = os.fstat(file.fileno()).st_mode
            if os.name == "posix" and stat.S_ISREG(mode) and mode & 0o077:
                raise ConfigError(f"{path} is readable by other users; run: chmod 600 {path}")
            return first_line(file)
    except OSError as e:
        raise ConfigError(f"{path}: {e.strerror}") from None
    except ValueError as e:
        raise ConfigError(f"{path}: {e}") from None


def password(file: str | None, argument: str | None, environ: Mapping[str, str], config: Config) -> str | None:
    """Return the password from the options, the environment or a file, or None if the user must be asked for it."""
    if file is not None:
        return password_file(file)
    if argument is not None:
        return argument
    return environ.get("KVQL_PASSWORD", config.password)


def password_option(side: str) -> str:
    """Return the option that gives the password for one side of a copy."""
    return "--source-password-file" if side == "source" else "--password-file"


def ask_password(user: str | None, side: str = "") -> str:
    """Ask for the password on the terminal. Without a terminal, raise 28P01. ``side`` is as in ``Access``."""
    import getpass

    where = f" of the {side}" if side else ""
    option = password_option(side)
    if not sys.stdin.isatty():
        raise errors.error(
            errors.LOGIN_FAILED,
            f"no password given for the {side}" if side else "no password given",
            hint=f"set KVQL_PASSWORD, use {option} FILE, or add the password to the configuration file",
        )
    return getpass.getpass(f"password for {user}{where}: " if user else f"password{where}: ")
