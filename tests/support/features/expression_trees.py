"""Generates typed expressions, and rows to evaluate them on."""

from __future__ import annotations

import math
from functools import cache
from typing import Any

from hypothesis import strategies as st

from tondo.features.language.expressions import (
    Call,
    Expr,
    col,
    geo_distance,
    lit,
    query_time,
    ref,
    when,
)

SCHEMA = {
    "b": "bool",
    "f": "float",
    "g": "float",
    "i": "int",
    "j": "int",
    "s": "str",
    "t": "time",
    "u": "time",
    "v": "list<float>",
    "w": "list<float>",
    "c": "list<int>",
    "@r": "float",
    "@view:n": "int",
}
INTS = st.one_of(
    st.sampled_from([0, 1, -1, 2, 2**63 - 1, -(2**63), 2**62, 2**53 + 1]),
    st.integers(-5, 5),
    st.integers(-(2**63), 2**63 - 1),
)
FLOATS = st.one_of(
    st.sampled_from([0.0, -0.0, 1.5, -2.0, math.nan, math.inf, -math.inf, 1e308, 5e-324]),
    st.floats(),
)
TEXTS = st.one_of(
    st.sampled_from(["", "a", "Äß", "12", "-1.5", "1_0", " 1", "true", "2013-01-01T05:00:00Z"]),
    st.text(st.characters(exclude_categories=["Cs"]), max_size=6),
)
TIMES = st.one_of(st.sampled_from([0, -1, 1_385_942_400_000_000]), st.integers(-(2**55), 2**55))
VALUES: dict[str, st.SearchStrategy[Any]] = {
    "bool": st.booleans(),
    "float": FLOATS,
    "int": INTS,
    "str": TEXTS,
    "time": TIMES,
    "list<float>": st.lists(st.one_of(FLOATS, st.none()), max_size=3)
    | st.lists(FLOATS, min_size=9, max_size=9),
    "list<int>": st.lists(INTS, max_size=3),
}
ROWS = st.lists(
    st.fixed_dictionaries({n: st.one_of(st.none(), VALUES[t]) for n, t in SCHEMA.items()}),
    min_size=1,
    max_size=6,
)


def _leaves(dtype: str) -> st.SearchStrategy[Expr]:
    named = [ref(n[1:]) if n[0] == "@" else col(n) for n, t in SCHEMA.items() if t == dtype]
    if dtype == "time":
        return st.sampled_from([*named, query_time()])
    if dtype.startswith("list"):
        return st.sampled_from(named)
    return st.one_of(st.sampled_from(named), st.builds(lit, VALUES[dtype]))


def _binary(op: str, of: st.SearchStrategy[Expr]) -> st.SearchStrategy[Expr]:
    return st.builds(lambda a, b: Call(op, (a, b)), of, of)


def _ops(names: str, of: st.SearchStrategy[Expr]) -> st.SearchStrategy[Expr]:
    return st.one_of([_binary(name, of) for name in names.split()])


def _methods(names: str, of: st.SearchStrategy[Expr]) -> st.SearchStrategy[Expr]:
    return st.builds(lambda name, value: getattr(value, name)(), st.sampled_from(names.split()), of)


def _choice(of: st.SearchStrategy[Expr], depth: int) -> st.SearchStrategy[Expr]:
    return st.one_of(
        st.builds(lambda c, a, b: when(c).then(a).otherwise(b), trees("bool", depth), of, of),
        st.builds(lambda a, b: a.fill_null(b), of, of),
        st.builds(lambda c, a: when(c).then(a).otherwise(None), trees("bool", depth), of),
    )


@cache
def trees(dtype: str, depth: int) -> st.SearchStrategy[Expr]:
    """Expressions of one type, at most ``depth`` operations deep."""
    if depth == 0:
        return _leaves(dtype)
    below = st.deferred(lambda: trees(dtype, depth - 1))
    more = st.deferred(lambda: _BRANCHES[dtype](depth - 1))
    return st.one_of(_leaves(dtype), more, _choice(below, depth - 1))


def _casts(to: type, depth: int, *sources: str) -> st.SearchStrategy[Expr]:
    return st.one_of([trees(s, depth).map(lambda e: e.cast(to)) for s in sources])


def _bool(depth: int) -> st.SearchStrategy[Expr]:
    comparisons = [
        _ops("eq ne lt le gt ge", trees(dtype, depth)) for dtype in ("int", "float", "str", "time")
    ]
    texts = trees("str", depth)
    return st.one_of(
        *comparisons,
        _ops("and or", trees("bool", depth)),
        _methods("__invert__", trees("bool", depth)),
        _methods("is_null is_not_null", trees("float", depth)),
        st.builds(lambda e, t: e.contains(t), texts, TEXTS),
        st.builds(lambda e, t: e.starts_with(t), texts, TEXTS),
        st.builds(lambda e, t: e.ends_with(t), texts, TEXTS),
        st.builds(lambda e, v: e.is_in(v), texts, st.lists(TEXTS, min_size=1, max_size=3)),
        st.builds(
            lambda e, v: e.is_in(v), trees("float", depth), st.lists(FLOATS, min_size=1, max_size=3)
        ),
        _casts(bool, depth, "int", "str"),
    )


def _int(depth: int) -> st.SearchStrategy[Expr]:
    below = trees("int", depth)
    return st.one_of(
        _ops("add sub mul floordiv mod", below),
        _methods("abs __neg__", below),
        st.builds(lambda e, low, high: e.clip(low, high), below, INTS, INTS),
        st.builds(lambda e, low: e.clip(low, None), below, INTS),
        _methods("second minute hour weekday day month year", trees("time", depth)),
        _methods("length", st.one_of(trees("str", depth), trees("list<float>", depth))),
        st.builds(lambda e, n: e.hash_bucket(n), trees("str", depth), st.integers(1, 100)),
        st.builds(lambda e, n: e.hash_bucket(n), below, st.integers(1, 100)),
        _casts(int, depth, "bool", "float", "str", "time"),
    )


def _float(depth: int) -> st.SearchStrategy[Expr]:
    below = trees("float", depth)
    return st.one_of(
        _ops("add sub mul div floordiv mod", below),
        _ops("div", trees("int", depth)),
        _ops("sub", trees("time", depth)),
        _methods("abs __neg__ sqrt log floor ceil", below),
        _methods("sqrt log floor ceil", trees("int", depth)),
        st.builds(lambda e, low, high: e.clip(low, high), below, FLOATS, FLOATS),
        st.builds(geo_distance, below, below, below, below),
        _ops("dot cosine", st.one_of(trees("list<float>", depth), trees("list<int>", depth))),
        st.builds(lambda a, b: a * b, below, trees("int", depth)),
        _casts(float, depth, "bool", "int", "str"),
    )


def _str(depth: int) -> st.SearchStrategy[Expr]:
    below = trees("str", depth)
    return st.one_of(
        _ops("add", below),
        _methods("lower upper strip", below),
        st.builds(lambda e, i, n: e.substring(i, n), below, st.integers(0, 4), st.integers(0, 4)),
        _casts(str, depth, "bool", "int", "float", "time"),
    )


def _time(depth: int) -> st.SearchStrategy[Expr]:
    return st.one_of(
        trees("str", depth).map(lambda e: Call("cast", (e,), ("time",))),
        trees("int", depth).map(lambda e: Call("cast", (e,), ("time",))),
    )


def _list(depth: int) -> st.SearchStrategy[Expr]:
    return _choice(trees("list<float>", depth), depth)


_BRANCHES = {"bool": _bool, "float": _float, "int": _int, "str": _str, "time": _time,
             "list<float>": _list, "list<int>": lambda _: _leaves("list<int>")}  # fmt: skip
EXPRESSIONS = st.sampled_from(sorted(_BRANCHES)).flatmap(lambda dtype: trees(dtype, 3))
