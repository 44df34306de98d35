"""Generate edited syntax trees: each is a golden statement in which one field of one node has been replaced."""

import random
from collections import defaultdict
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import get_args, get_origin, get_type_hints

from kvql import ast
from kvql.node import Node, changed

STRINGS = [
    "", "x", "X y", "a.b", "a -- b", "a */ b /* c", "it's", 'say "hi"', '"', '"a" OR "b"', "a\nb", "1; GET a", "select",
    "from", "user", "!=", "+", "left", "public.t", "\udc80",
]  # fmt: skip
VALUES = [
    None, True, 0, -7, 2**70, 1.5, float("nan"), Decimal(5), Decimal("-1.50"), b"\x00'", "a'; --", {"a": [1]},
    datetime(2020, 1, 2, tzinfo=UTC), timedelta(seconds=-1), timedelta(minutes=5),
]  # fmt: skip
WRONG_TYPES = [None, "text", 3, ast.Commit(), ()]


def places(node, path=()):
    """Yield each node of a tree with the path to it, which consists of field names and tuple indexes."""
    if type(node) is tuple:
        for index, item in enumerate(node):
            yield from places(item, (*path, index))
    elif isinstance(node, Node):
        yield node, path
        for name in node._fields:
            yield from places(getattr(node, name), (*path, name))


def with_value(tree, path, value):
    if not path:
        return value
    step, *rest = path
    if type(tree) is tuple:
        return (*tree[:step], with_value(tree[step], rest, value), *tree[step + 1 :])
    return changed(tree, **{step: with_value(getattr(tree, step), rest, value)})


class Editor:
    def __init__(self, trees, seed):
        self.random = random.Random(seed)
        self.occurrences = defaultdict(list)
        """For each node class, every (tree, path, node) in which it occurs."""
        for tree in trees:
            for node, path in places(tree):
                self.occurrences[type(node)].append((tree, path, node))

    def edits(self, per_field):
        """Yield ``(field, original tree, edited tree)``, with several replacements for each field of each class."""
        for cls, occurrences in self.occurrences.items():
            annotations = get_type_hints(cls, localns=vars(ast))
            for name in cls._fields:
                # Rare values, such as a keyword or a clause that few statements use, count as much as common ones.
                sample = self.random.sample(occurrences, min(len(occurrences), 40))
                seen = list({repr(getattr(one, name))[:40]: getattr(one, name) for *_, one in sample}.values())
                for number in range(per_field):
                    tree, path, _ = self.random.choice(occurrences)
                    if number % 4 == 0:
                        value = self.random.choice(seen)
                    elif number % 16 == 1:
                        value = self.random.choice(WRONG_TYPES)
                    elif cls is ast.Literal:
                        value = self.random.choice(VALUES)
                    else:
                        value = self.value(annotations[name])
                    yield f"{cls.__name__}.{name}", tree, with_value(tree, (*path, name), value)

    def value(self, wanted):
        """Return a random value for an annotation. Nodes are taken from other statements."""
        choose = self.random.choice
        if get_origin(wanted) is tuple:
            items = get_args(wanted)
            if items[-1] is Ellipsis:
                items = items[:1] * choose([0, 1, 1, 2, 3])
            return tuple(map(self.value, items))
        if get_args(wanted):
            return self.value(choose(get_args(wanted)))
        if wanted is ast.Name and self.random.random() < 0.5:
            return ast.Name(choose(STRINGS))
        if wanted is ast.Literal and self.random.random() < 0.5:
            return ast.Literal(choose(VALUES))
        if wanted in self.occurrences:
            return choose(self.occurrences[wanted])[2]
        simple = {str: STRINGS, bool: [True, False], int: [0, 1, -1, 2**70], ast.TestKind: list(ast.TestKind)}
        return choose(simple.get(wanted, [None]))
