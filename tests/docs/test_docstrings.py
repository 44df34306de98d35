"""The examples in ``help(kvql)`` work, and ``help()`` can describe every public class, function and method."""

import doctest
import inspect

import pytest

import kvql


def test_the_examples_in_the_package_docstring_work():
    examples = doctest.DocTestParser().get_doctest(kvql.__doc__, {}, "kvql", None, 0)
    result = doctest.DocTestRunner().run(examples)
    assert result.attempted > 0
    assert result.failed == 0


def public_docstrings(module, names):
    for name in names:
        value = getattr(module, name)
        if name.startswith("_") or not callable(value):
            continue
        yield name, value.__doc__
        if inspect.isclass(value):
            for attribute, member in inspect.getmembers(value):
                if not attribute.startswith("_") and (inspect.isroutine(member) or isinstance(member, property)):
                    yield f"{name}.{attribute}", inspect.getdoc(member)


@pytest.mark.parametrize("module", [kvql, kvql.aio], ids=["kvql", "aio"])
def test_every_public_name_has_a_docstring(module):
    # ``open`` and a few other public names are deliberately left out of ``__all__``.
    names = dir(kvql) if module is kvql else [*module.__all__, "open"]
    docstrings = dict(public_docstrings(module, names))
    assert "Store.items" in docstrings
    assert [name for name, text in docstrings.items() if not text] == []
