"""Find the fields of an UPDATE whose names may be misspelt, as in ``SET pirce = 5``.

``SET`` may add fields, so a new name is only suspect if none of the updated pairs had the field, and one of them has a
field with almost the same name. ``wrong_names`` then refuses the statement, unless another pair has the field. The
field is added on purpose if SET also names the similar one, or if the statement tests the new one with IS MISSING.

The pairs are decoded anyway, so the check costs less than a microsecond for each of them, and nothing after the first
pair with the field.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Final

from kvql.language.names import is_slip
from kvql_server.sql.expressions.fields import (
    MISSING,
    WILD_STEPS,
    FieldPath,
    reach,
    spread,
    through_arrays,
    with_dotted_name,
)
from kvql_server.sql.planning.assignment_targets import Path, Target

_NAMES_MAX: Final = 1_000
"""The number of names that are compared with the new ones. This takes a millisecond."""
_LENGTH_MIN: Final = 3
"""Shorter names are too often similar by chance, as ``id`` is to ``ids``."""


class NewFields:
    """The fields that SET names and no updated pair has had so far."""

    __slots__ = ("_dotted", "_entry", "_inputs", "_left", "_near", "_paths", "_targets", "missing")

    def __init__(
        self, targets: Sequence[Target], paths: Mapping[tuple[str, Path], FieldPath], entry: str, inputs: Sequence[Path]
    ) -> None:
        """``paths`` are the fields that the statement reads, and ``entry`` is the code of the updated pair.
        ``inputs`` are the fields of that pair from which SET computes the new values."""
        self._inputs = inputs
        self._paths = paths
        self._entry = entry
        self.missing = [one.pattern for one in targets if one.path and not (one.is_meant or one.field)]
        self._targets = targets
        self._near: dict[Path, Path] = {}
        """For each of these fields, a field that one of the pairs has and that has almost the same name."""
        self._dotted: dict[Path, Path] = {}
        """The same for a field whose name has dots, and so needs quotes."""
        self._left = _NAMES_MAX

    def look(self, document: Any) -> None:
        """Look for the missing fields in the value of a pair, before it is changed."""
        compares = self._left > 0
        self.missing = [path for path in self.missing if self._is_missing(document, path)]
        for path in self.missing if compares else ():
            if len(path) > 1 and (dotted := with_dotted_name(document, path)):
                self._dotted[path] = dotted

    @property
    def has_compared(self) -> bool:
        """Whether ``look`` would compare no more names, so that ``found`` can take its place."""
        return self._left <= 0 or all(path in self._near for path in self.missing)

    def found(self, paths: Container[Path]) -> None:
        self.missing = [path for path in self.missing if path not in paths]

    def _is_missing(self, at: Any, path: Path, start: int = 0) -> bool:
        for depth, step in enumerate(path[start:], start):
            if step in WILD_STEPS:
                items = spread(at, step) or ()
                return depth + 1 < len(path) and all(self._is_missing(item, path, depth + 1) for item in items)
            found = reach(at, step)
            if found is MISSING:
                if path not in self._near and isinstance(step, str) and type(at) is dict:
                    for known in islice(at, self._left):
                        self._left -= 1
                        can_go_on = depth + 1 == len(path) or type(at[known]) in (dict, list)
                        if can_go_on and len(step) >= _LENGTH_MIN and is_slip(step, known):
                            self._near[path] = (*path[:depth], known, *path[depth + 1 :])
                elif path not in self._near and type(at) is list and self._left > 0:
                    self._left -= 1
                    if rest := through_arrays(at, path[depth:]):
                        self._near[path] = (*path[:depth], *rest)
                return True
            at = found
        return False

    def _is_removed(self, path: Path) -> bool:
        """Return whether the statement removes this field or its parent, as it does when it renames the field."""
        return any(one.removes and one.pattern == path[: len(one.pattern)] for one in self._targets)

    def _read_fields(self) -> Iterator[FieldPath]:
        return (field for (source, _), field in self._paths.items() if self._entry in source)

    def _is_named(self, path: Path) -> bool:
        """Return whether SET reads or sets this field, or something inside it.

        WHERE doesn't count, because ``SET Price = 5 WHERE price > 6`` is a typo.
        """
        named = [*self._inputs, *[one.pattern for one in self._targets]]
        return any(steps[: len(path)] == path for steps in named)

    def is_backfilled(self, field: FieldPath) -> bool:
        """Return whether the statement sets a field that it tests with IS MISSING."""
        is_set = any(one.pattern == field.steps and not one.removes for one in self._targets)
        return is_set and field.is_tested_for_absence and field in self._read_fields()

    def _is_intended(self, path: Path, meant: Path) -> bool:
        if self._is_removed(path):
            return False
        is_backfilled = any(field.steps == path and self.is_backfilled(field) for field in self._read_fields())
        return is_backfilled or self._is_removed(meant) or self._is_named(meant)

    def target_of(self, path: Path) -> Target:
        return next(one for one in self._targets if one.pattern == path)

    def suspects(self) -> list[tuple[Path, Path]]:
        """Return the missing fields that may be misspelt, each with the field that may be meant."""
        found = [(path, meant) for path in self.missing if (meant := self._dotted.get(path) or self._near.get(path))]
        return [(path, meant) for path, meant in found if not self._is_intended(path, meant)]
