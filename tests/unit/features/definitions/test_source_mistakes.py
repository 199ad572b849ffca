"""Lost units and repeated keys are found in the source code of definitions."""

from __future__ import annotations

import ast
import itertools
import math
from pathlib import Path

import pytest

from tondo.features import days
from tondo.features.definitions.mistakes.lost_units import lost_unit_warnings
from tondo.features.definitions.mistakes.repeated_keys import repeated_key_warnings


@pytest.mark.parametrize("change", ["d['n'] = 2", "d.update({'n': 2})", "d |= {'n': 2}"])
def test_a_feature_that_a_later_statement_replaces_is_reported(change: str) -> None:
    """Another key is not."""
    for key, expected in (("n", 1), ("m", 0)):
        tree = ast.parse(f"d = {{{key!r}: 1}}\n{change}\nFeatureView(features=d)")
        assert len(repeated_key_warnings(Path("x.py"), tree)) == expected


def test_a_unit_is_reported_as_lost_exactly_if_python_drops_it() -> None:
    """The type of the result is the reference."""
    variables = {"math": math, "days": days, "rate": 0.5, "n": 3, "week": days(7)}
    numbers = ["2", "-12.5", "rate", "n", "(1 / n)", "math.log(2)", "(2 * math.pi)", "(n * 2)"]
    for parts in itertools.product(numbers, "*/+", ["days(1)", "week", "(n * week)"]):
        for code in (" ".join(parts), " ".join(reversed(parts))):
            warnings = [*lost_unit_warnings(Path("x.py"), ast.parse(code), variables)]
            assert len(warnings) == (type(eval(code, variables)) is float), code
    for code in ("int(1.5 * week)", "1.5 * week / days(1)"):
        assert not [*lost_unit_warnings(Path("x.py"), ast.parse(code), variables)]


@pytest.mark.parametrize("key", ["'n'", "f'{a}'", "f'{b}'", "f'{a}{b}'", "name"])
def test_loops_are_reported_exactly_if_they_overwrite_entries(key: str) -> None:
    """Running them is the reference."""
    code = f"for a in 'xy':\n for b in 'uv':\n  name = a + b\n  d[{key}] = a, b"
    entries: dict[str, object] = {}
    exec(code, {"d": entries})
    assert bool(repeated_key_warnings(Path("x.py"), ast.parse(code))) == (len(entries) < 4)
