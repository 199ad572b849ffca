"""The oracle's rules for quantiles, modes, moments and decay: textbook formulas on fractions."""

from __future__ import annotations

import math
from collections.abc import Callable
from fractions import Fraction
from typing import Any

from tests.support.features.oracle_previous import compile_event
from tondo.features.algebra.decay import weight_at
from tondo.features.errors import ValueStateError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.previous import without_previous
from tondo.features.language.types import infer_dtype


def _rounded(value: Fraction) -> float:
    try:
        return float(value)
    except OverflowError:
        return math.inf if value > 0 else -math.inf


def _rank(value: Any) -> Any:
    return (0, 0) if value != value else (1, value)


def without_repeats(values: list[Any]) -> list[Any]:
    """The first occurrence of each value."""
    return [v for i, v in enumerate(values) if _rank(v) not in map(_rank, values[:i])]


def _mode(spec: Aggregation, values: list[Any]) -> Any:
    ranks = [*map(_rank, values)]
    if len(set(ranks)) > 10_000:
        raise ValueStateError("too many")
    return min(values, key=lambda v: (-ranks.count(_rank(v)), _rank(v)), default=None)


def _to_seven_bits(value: float) -> float:
    if not math.isfinite(value):
        return value
    top, bottom = abs(value).as_integer_ratio()
    step = Fraction(2) ** (top.bit_length() - bottom.bit_length() - 6)
    return math.copysign(min(round(Fraction(top, bottom) / step) * step, 127 << 1_017), value)


def _quantile(spec: Aggregation, values: list[Any]) -> Any:
    if not values:
        return None
    ordered = sorted(map(float, values), key=_rank)
    if spec.event_count is None and len(values) > 100:
        numbers = [value for value in ordered if not math.isnan(value)]
        rounded = [sorted([numbers[0], _to_seven_bits(x), numbers[-1]])[1] for x in numbers]
        ordered = [math.nan] * (len(values) - len(numbers)) + rounded
    index, part = divmod((spec.quantiles or [0.5])[0] * (len(values) - 1), 1)
    low = ordered[int(index)]
    if not part or low == ordered[int(index) + 1]:
        return low
    return (1 - part) * low + part * ordered[int(index) + 1]


def _deviations(values: Any) -> list[Fraction]:
    mean = sum(map(Fraction, values), Fraction()) / len(values)
    return [Fraction(value) - mean for value in values]


def _signed_root(square: Fraction, sign: Fraction) -> float:
    return math.sqrt(_rounded(square)) * (-1 if sign < 0 else 1)


def _of_pairs(spec: Aggregation, pairs: list[Any]) -> Any:
    freedom = len(pairs) - (not spec.is_population)
    if freedom < 1:
        return None
    if not all(math.isfinite(value) for pair in pairs for value in pair):
        return math.nan
    y, x = map(_deviations, zip(*pairs, strict=True))
    xy, xx, yy = (
        sum((a * b for a, b in zip(*columns, strict=True)), Fraction())
        for columns in ((x, y), (x, x), (y, y))
    )
    if spec.kind == "cov":
        return _rounded(xy / freedom)
    if spec.kind == "slope":
        return _rounded(xy / xx) if xx else None
    return _signed_root(xy**2 / xx / yy, xy) if xx and yy else None


def _shape(spec: Aggregation, values: list[Any]) -> Any:
    n = len(values)
    if n < (1 if spec.is_population else 3 if spec.kind == "skew" else 4):
        return None
    if not all(map(math.isfinite, values)):
        return math.nan
    deviations = _deviations(values)
    m2, m3, m4 = (sum((d**power for d in deviations), Fraction()) / n for power in (2, 3, 4))
    if not m2:
        return None
    if spec.kind == "skew":
        correction = 1 if spec.is_population else Fraction(n * (n - 1), (n - 2) ** 2)
        return _signed_root(m3**2 / m2**3 * correction, m3)
    excess = m4 / m2**2 - 3
    if not spec.is_population:
        excess = ((n + 1) * excess + 6) * (n - 1) / ((n - 2) * (n - 3))
    return _rounded(excess)


def decayed(spec: Aggregation, events: list[tuple[int, Any]], q: int) -> Any:
    """The decayed mean or sum of (time, value) pairs. ``weight_at`` has a test of its own."""
    half_life = spec.half_life or 0
    if not events:
        return None
    era = 128 * half_life
    start = (max(time for time, _ in events) // era - 1) * era
    events = [(time, value) for time, value in events if time >= start]
    if not all(math.isfinite(value) for _, value in events):
        return math.nan

    def weight(time: int) -> Fraction:
        half_lives, rest = divmod(time - start, half_life)
        return Fraction(weight_at(rest, half_life)[0]) * Fraction(2) ** min(half_lives, 5_000)

    total = sum((Fraction(value) * weight(time) for time, value in events), Fraction())
    if spec.kind == "decayed_sum":
        return _rounded(total / weight(q))
    return _rounded(total / sum(weight(time) for time, _ in events))


def compile_input(spec: Aggregation, schema: Any) -> Callable[[Any, int], Any] | None:
    """An event's value, or its pair of values, of which a time in second place is in days.

    For ``last_events`` it is the list of all columns, which is never null.
    """
    if spec.position is not None:
        columns = [*spec.siblings]
        columns.insert(spec.position, spec.of)
        fields = [compile_event(column, schema) for column in columns]
        return lambda row, q: [compute(row, q) for compute in fields]
    inputs = [compile_event(expr, schema) for expr in (spec.of, spec.against) if expr is not None]
    if spec.against is None:
        return inputs[0] if inputs else None
    is_time = infer_dtype(without_previous(spec).against, schema) == "time"

    def compute_pair(row: Any, q: int) -> Any:
        y, x = (compute(row, q) for compute in inputs)
        if y is None or x is None:
            return None
        return [y, Fraction(x, 86_400_000_000) if is_time else x]

    return compute_pair


def group_of(spec: Aggregation, schema: Any, row: Any) -> Any:
    """An event's group. Raises ValueStateError if it cannot be computed."""
    assert spec.group is not None
    return (
        row[spec.group]
        if isinstance(spec.group, str)
        else compile_event(spec.group, schema)(row, 0)
    )


FINISH: dict[str, Callable[[Aggregation, list[Any]], Any]] = {
    "mode": _mode,
    **dict.fromkeys(("median", "quantile"), _quantile),
    **dict.fromkeys(("slope", "corr", "cov"), _of_pairs),
    **dict.fromkeys(("skew", "kurtosis"), _shape),
}
