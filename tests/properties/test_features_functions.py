"""Tests that are generated from the registry, so that they cover each new function."""

from __future__ import annotations

import math
import random
import re
from collections.abc import Iterator
from functools import cache
from itertools import product
from typing import Any

import orjson
import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from tests.support.features.functions import ERROR, evaluate, parse_example, run_example
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_canonical_json, to_data
from tondo.features.language.attributes import method_names
from tondo.features.language.expressions import Call, Col, Expr, Lit, Operand, walk
from tondo.features.language.functions.registry import FUNCTIONS, SCALARS, Overload
from tondo.features.language.hints import METHOD_HINTS
from tondo.features.language.types import annotate_types, can_fail
from tondo.features.values.dtypes import DType, element_dtype
from tondo.features.values.frozen import structural_key

ALL_TYPES = (*SCALARS, "list<time>", "map<str,float>")
SPECIAL_VALUES: dict[DType, list[Any]] = {
    "bool": [True, False],
    "int": [0, 1, -1, 25, -15, 2**63 - 1, -(2**63), 2**62, 2**53 + 1],
    "float": [0.0, -0.0, 1.0, 2.0, -2.5, 0.1, math.nan, math.inf, -math.inf,
              1e308, -1e308, 5e-324, 2.0**63, 1e16],
    "str": ["", "a", "a\0", "Äß😀", "\uffff", "1", "0.0", "nan", "true", " red  wine",
            "03/24", "2024-03-10 02:30", "America/New_York", "Australia/Lord_Howe",
            '{"cart": {"items": [{"price": 1}]}}'],
    "time": [0, 1, -1, 1_710_054_000_000_000, 1_730_613_600_000_000, 2**63 - 1, -(2**63)],
}  # fmt: skip


def draw(rng: random.Random, dtype: DType, nulls: float = 0.1) -> Any:
    """A value of the type: null, an edge case or an ordinary one."""
    if rng.random() < nulls:
        return None
    if "<" in dtype:
        values = [draw(rng, element_dtype(dtype)) for _ in range(rng.choice([0, 1, 2, 3, 4, 9]))]
        return values if dtype.startswith("list") else {draw(rng, "str", 0): v for v in values}
    if dtype in ("bool", "str") or rng.random() < 0.4:
        return rng.choice(SPECIAL_VALUES[dtype])
    if dtype == "float":
        return round(rng.gauss(0, 5), rng.choice([1, 3, 20]))
    return rng.randint(-4, 4) if dtype == "int" else rng.randint(-(2**52), 2**52)


def argument_types(overload: Overload) -> Iterator[tuple[DType, ...]]:
    """Every combination of types that a signature allows, for up to four arguments."""
    signatures = filter(None, map(overload.patterns, range(1, 5)))
    for patterns, variable in product(signatures, overload.types or ALL_TYPES):
        yield from product(*(re.sub("T|any", variable, each).split("|") for each in patterns))


def build(op: str, args: tuple[Expr, ...], params: tuple[Any, ...]) -> Expr:
    """A call that is a complete expression."""
    return Call(op, args).hour() if op == "in_zone" else Call(op, args, params)


@cache
def cases(op: str) -> list[tuple[tuple[DType, ...], tuple[Any, ...]]]:
    """The argument types of each overload, with the parameters of each example."""
    function = FUNCTIONS[op]
    calls = [
        node
        for code in function.examples
        for node in walk(parse_example(code))
        if isinstance(node, Call) and node.op == op
    ]
    assert calls, "no example calls the function"
    combinations = [
        (dtypes, (overload.result,) if op in ("cast", "try_cast") else call.params)
        for overload in function.overloads
        for dtypes in argument_types(overload)
        for call in [call for call in calls if len(call.args) == len(dtypes)] or calls
    ]
    return [*dict.fromkeys(combinations)]


@pytest.mark.sampled
@pytest.mark.parametrize("op", [op for op, function in FUNCTIONS.items() if function.overloads])
@settings(max_examples=max(2, settings().max_examples // 50), phases=[Phase.reuse, Phase.generate])
@given(seed=st.integers(0, 2**32))
def test_rows_equal_columns(op: str, seed: int) -> None:
    """For every type, to the last bit. Only a function that says so can fail."""
    rng, constants_from = random.Random(seed), FUNCTIONS[op].constants_from
    for (dtypes, params), size in product(cases(op), (rng.randrange(3), 90)):
        schema = {f"c{index}": dtype for index, dtype in enumerate(dtypes[:constants_from])}
        constants = [Lit(draw(rng, dtype, nulls=0), dtype) for dtype in dtypes[len(schema) :]]
        expr = build(op, (*map(Col, schema), *constants), params)
        columns = {
            name: (dtype, [draw(rng, dtype) for _ in range(size)]) for name, dtype in schema.items()
        }
        assert ERROR not in evaluate(expr, **columns) or can_fail(annotate_types(expr, schema))
        # Each argument is now computed, and fails in some rows.
        args = [
            Call("if", (Col(f"{name}_ok").cast(bool), Col(name), Lit(None, None)))
            for name in schema
        ]
        columns |= {f"{name}_ok": ("int", rng.choices([0, 1, 1, 2], k=size)) for name in schema}
        evaluate(build(op, (*args, *constants), params), **columns)


@pytest.mark.parametrize("op", FUNCTIONS)
def test_examples_are_true_and_can_be_stored(op: str) -> None:
    """The reference page prints them."""
    for code, result in FUNCTIONS[op].examples.items():
        assert repr(run_example(code)) == repr(result), code
        expr = parse_example(code)
        assert structural_key(
            from_data(orjson.loads(to_canonical_json(to_data(expr))))
        ) == structural_key(expr)


def test_every_method_is_registered_and_has_no_outdated_hint() -> None:
    """Two functions with one stored name would also fail here."""
    methods = set(method_names(Operand))
    assert methods <= {function.builder.__name__ for function in FUNCTIONS.values()}
    assert not methods & set(METHOD_HINTS)
