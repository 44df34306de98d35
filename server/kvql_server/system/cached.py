"""A property that is computed once, without a lock.

In Python 3.11, ``functools.cached_property`` has one lock for all objects of a class. A child that is forked while
another thread holds this lock would wait for it for ever.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Generic, TypeVar

T = TypeVar("T")


class cached(Generic[T]):
    """Stores the result of a method as an attribute of the object.

    Several threads may run the method at the same time. All of them get the result that was stored first.
    """

    def __init__(self, method: Callable[[Any], T]) -> None:
        self._method = method

    def __get__(self, instance: object, owner: type | None = None) -> T:
        value: T = vars(instance).setdefault(self._method.__name__, self._method(instance))
        return value
