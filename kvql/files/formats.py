"""Decide which format a file has: by the word after FORMAT, by its first bytes, or by the end of its name."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from importlib import import_module
from pathlib import PurePath
from typing import Final

from kvql import ast, errors
from kvql.files.hints import add_format
from kvql.files.source import PACKED_ENDINGS, Source
from kvql.files.text import preview
from kvql.language.names import is_slip, nearest
from kvql.result import Notice
from kvql.support.packages import install_hint

CSV, TSV, JSON, JSONL, KVQL, PARQUET, XLSX = _OF_DATA = ("csv", "tsv", "json", "jsonl", "kvql", "parquet", "xlsx")
ENV, PROPERTIES, TOML, YAML = SETTINGS = ("env", "properties", "toml", "yaml")
FORMATS: Final = (*_OF_DATA, *SETTINGS)
_OF_SETTINGS: Final = {**{form: form for form in SETTINGS}, "yml": YAML, "dotenv": ENV}
_OTHER_NAMES: Final = {"ndjson": JSONL, "jsonlines": JSONL, "geojson": JSON, "tab": TSV, "psv": CSV, "xlsm": XLSX}
OLD_WORKBOOK: Final = b"\xd0\xcf\x11\xe0"
"""The first bytes of an .xls file, and of a workbook with a password."""
_UNREADABLE: Final = {
    b"\x28\xb5\x2f\xfd": (
        "compressed with Zstandard",
        "decompress the file first; IMPORT supports gzip, bzip2, xz and ZIP",
    ),
    b"7z\xbc\xaf\x27\x1c": ("a 7-Zip archive", "extract the archive first; IMPORT supports gzip, bzip2, xz and ZIP"),
    b"SQLite format 3\0": ("an SQLite database", "export a table to a CSV file with sqlite3 -csv -header"),
    b"%PDF-": ("a PDF document", "IMPORT requires tabular data, such as a CSV file"),
}
_NOT_TEXT: Final = (
    *("parquet", "xlsx", "xlsm", "xlsb", "xls", "ods", "numbers", "docx", "pdf", "sqlite", "sqlite3", "duckdb"),
    *("arrow", "feather", "avro", "orc", "zip", "7z", "rar", "tar", "tgz", "zst", "lz4", "br"),
)
"""The endings that promise a binary format."""
_SETTINGS: Final = re.compile(
    r"""(?x) \.(env|properties|toml|ya?ml|ini|cfg|conf|cnf|config|hcl|tf|tfvars)
    (?: \.(?:example|sample|template|dist|local|bak|orig) )* \Z"""
)
"""Matches the names of settings files, such as ``app.yaml`` and ``app.ini.example``."""
_SETTING: Final = re.compile(r"[^,;\t|]*\t*[=:]|[\[{<%]|-(?:[-\s]|$)")
"""Matches an assignment before the first delimiter of a line, and the start of a section or a list."""
_JSON_START: Final = re.compile(r'\s*(?:\[\s*)?\{\s*(?:"(?:[^"\\]|\\.)*"\s*:|\})|\s*\[\s*(?:\]\s*\Z|\[\s*")')
_REMARKS: Final = re.compile(r"\A(?:(?:#|//|```|/\*).*\n)+")
"""Comments and a fence of Markdown. A pipe has no ending that would show the JSON below them."""


def _unpacked_name(path: str) -> str:
    name = PurePath(path.lower())
    return name.stem if name.suffix in PACKED_ENDINGS else name.name


def _ending(path: str) -> str:
    return PurePath(_unpacked_name(path)).suffix[1:]


def is_named_like_settings(source: Source) -> bool:
    return _SETTINGS.search(_unpacked_name(source.member or source.name)) is not None


def of_settings(path: str) -> str | None:
    """Return the format of settings that a name such as ``app.yml``, ``a.toml.example`` or ``.env.test`` means."""
    name = _unpacked_name(path)
    if (found := _SETTINGS.search(name)) and found[1] in _OF_SETTINGS:
        return _OF_SETTINGS[found[1]]
    return ENV if name.startswith(".env.") and by_ending(path) is None else None


def _has_other_content(text: str, form: str) -> bool:
    """Return whether a file that is named for this format of settings contains JSON or a table instead."""
    text_of_json = _REMARKS.sub("", text)
    if not _JSON_START.match(text_of_json):
        return _is_table(text)
    # [["a.b"]] also begins an array of tables in TOML
    return form != TOML or "=" not in re.sub(r'"[^"\\]*(?:\\.[^"\\]*)*"?', "", text_of_json)


def _is_table(text: str) -> bool:
    """Return whether a text does not begin with a setting, and most of its lines have several cells."""
    lines = re.sub(r'"[^"]*"', "cell", text).splitlines()
    lines = [line.lstrip() for line in lines if not re.match(r"\s*(?:[#;!]|//|sep=.$|$)", line)]
    rows = [line for line in lines if re.search(r"[,\t|]|;.|  \S", line)]
    return 2 * len(rows) > len(lines) and not _SETTING.match(lines[0])


def by_ending(path: str) -> str | None:
    """Return the format of data that the end of a name means, without an ending such as ``.gz``."""
    ending = _ending(path)
    return ending if ending in _OF_DATA else _OTHER_NAMES.get(ending)


def is_geojson(path: str, word: ast.Name | None) -> bool:
    """Return whether the word after FORMAT, or else the end of a name, promises GeoJSON."""
    return (_ending(path) if word is None else word.text.lower()) == "geojson"


def binary_ending(path: str) -> str | None:
    """Return the end of a name, such as ``xlsx``, if a text must not be written under it."""
    return ending if (ending := _ending(path)) in _NOT_TEXT else None


def is_named_like_data(path: str) -> bool:
    """Return whether a name ends as those of data files do, perhaps with a typing error, as in ``sales.cvs``."""
    ending, texts = _ending(path), (CSV, TSV, JSON, JSONL, "ndjson")
    if by_ending(path) not in (None, KVQL) or path.lower().endswith(PACKED_ENDINGS) or ending in (*_NOT_TEXT, "txt"):
        return True
    return bool(ending) and any(is_slip(ending, known) for known in (*texts, PARQUET, XLSX))


def named(word: ast.Name) -> str:
    """Return the format that the word after FORMAT means."""
    name = (_OTHER_NAMES | _OF_SETTINGS).get(word.text.lower(), word.text.lower())
    if name not in FORMATS:
        near = nearest(name, FORMATS)
        hint = f"did you mean {near}?" if near else f"the supported formats are {', '.join(FORMATS)}"
        raise errors.error(errors.INVALID, f"unknown format {name}", hint=hint, span=word.span)
    return name


def require_pyarrow() -> None:
    """Raise 0A000 unless PyArrow is installed. The modules for Parquet can only be imported if it is."""
    try:
        import_module("kvql.files.parquet")
    except ImportError:
        hint = install_hint("'pyarrow>=21'", extra="parquet")
        raise errors.error(errors.NOT_SUPPORTED, "Parquet files require PyArrow 21 or later", hint=hint) from None


def of_source(source: Source, statement: ast.Import, encoding: str | None, has_delimiter: bool) -> str:
    """Return the format in which IMPORT reads a file."""
    form = by_ending(source.member or source.name) if statement.format is None else named(statement.format)
    head = source.head()
    if head.startswith((b"PK\x03\x04", OLD_WORKBOOK)):
        return XLSX
    if head.startswith(b"PAR1\x15"):
        return PARQUET
    for start, (what, hint) in _UNREADABLE.items():
        if head.startswith(start):
            raise errors.error(errors.NOT_SUPPORTED, f"{source.name} is {what}", hint=hint)
    if head[257:262] == b"ustar":
        raise errors.error(errors.NOT_SUPPORTED, f"{source.name} is a tar archive", hint="extract the archive first")
    text = preview(head, encoding)
    settings = of_settings(source.member or source.name)
    if form is None and settings is not None and not has_delimiter and not _has_other_content(text, settings):
        return settings
    if statement.format is None and form in (None, CSV, TSV) and not has_delimiter and _JSON_START.match(text):
        return JSON
    if form is not None:
        return form
    if not has_delimiter and _JSON_START.match(_REMARKS.sub("", text)):
        return JSONL
    if not has_delimiter and is_named_like_settings(source) and not _is_table(text):
        message = f"{source.name} looks like a settings file in an unsupported format"
        hint = "convert it to JSON, or add FORMAT followed by one of env, properties, toml, yaml, csv"
        raise errors.error(errors.INVALID, message, hint=hint, span=statement.path.span)
    if (
        has_delimiter
        or source.is_pipe
        or (re.search(r"[,;\t|]|\A.*\S  +\S", text) and not re.search(r"(?m);\s*$", text))
    ):
        return CSV
    hint = f"add FORMAT followed by one of {', '.join(FORMATS)}"
    raise errors.error(
        errors.INVALID,
        f"cannot determine the file format of {source.name} from its extension",
        hint=hint,
        span=statement.path.span,
    )


def doubts(
    source: Source, statement: ast.Import, form: str, has_delimiter: bool, names: Callable[[], Sequence[str]]
) -> list[Notice]:
    """Return a notice if ``of_source`` has guessed CSV against the name of the file, or for only one column."""
    is_stated = statement.format is not None or has_delimiter or by_ending(source.member or source.name) is not None
    if form != CSV or is_stated:
        return []
    if settings := of_settings(source.member or source.name):
        message = f"{source.name} looks like a table, so it is read as csv"
        return [Notice(message, add_format(settings) + ", or " + add_format(CSV), errors.DOUBT)]
    if len(names()) != 1:
        return []
    message = f"{source.name} was assumed to be a CSV file, but it has only one column"
    return [Notice(message, "to confirm that it is a CSV file, " + add_format(CSV), errors.DOUBT)]
