"""The reference implementation of features, in simple loops; tests compare every engine with it.

It follows docs/reference/semantics.md and shares little with the engines except the row form of
expressions. It is too slow for other uses, because it scans all events for every answer.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from fractions import Fraction
from hashlib import blake2b
from typing import Any

from tests.support.features import oracle_statistics as statistics
from tests.support.features.oracle_functions import compile_row
from tests.support.features.oracle_previous import compile_event, link_events
from tests.support.features.oracle_requests import IS_REQUEST, with_request
from tests.support.features.oracle_windows import in_time_window, newest_events
from tondo.features.algebra.bytes import BinaryWriter
from tondo.features.definitions.plan import RequestPlan, ServicePlan, ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import joined_views
from tondo.features.errors import ValueStateError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.derivation import feature_references

Row = Mapping[str, Any]
Answer = tuple[Any, str]
"""A value and its state: ``value empty absent expired error``."""
NULL: Answer = (None, "absent")
_FAILED = object()


def joined(
    plan: ServicePlan,
    sources: Mapping[str, Sequence[Row]],
    row: Row,
    q: int | None,
    inclusive: bool = False,
) -> dict[str, Any]:
    """A service's output columns for one row of a spine; ``sources`` are the events by source."""
    answers: dict[str, Answer] = {}
    for view in plan.views:
        key = [row[column] for column in view.key_columns]
        events = rows_of(view.view.source, sources)
        found = answer(view, events, key, q, inclusive, plan.lag, row, plan.delay)
        answers |= {f"{view.role}:{name}": value for name, value in found.items()}
    for request in plan.requests:
        for name, expr in request.derived:
            answers[f"{request.view.name}:{name}"] = _requested(request, expr, row, answers, q)
    return {output.column: answers[output.ref][0] for output in plan.outputs}


def rows_of(source: Source, sources: Mapping[str, Sequence[Row]]) -> Sequence[Row]:
    """A source's rows, each with the features that it is joined with, as of when it was known."""
    rows = sources[source.name]
    for one in joined_views(source):
        view, inner = one.view, sources[one.view.source.name]
        plan = ViewPlan.from_view(one.role, view, one.key_columns, tuple(view.features))
        answers = [
            answer(plan, inner, [row[n] for n in plan.key_columns], row[source.available_at])
            for row in rows
        ]
        rows = [
            {**row, **{f"{one.role}__{name}": value for name, (value, _) in of_row.items()}}
            for row, of_row in zip(rows, answers, strict=True)
        ]
    return rows


def _requested(
    plan: RequestPlan, expr: Any, row: Row, answers: Mapping[str, Answer], q: int | None
) -> Answer:
    own = plan.view.name
    read = {n: answers[n if ":" in n else f"{own}:{n}"] for n in feature_references(expr)}
    if any(state == "error" for _, state in read.values()):
        return None, "error"
    known = {f"@{name}": value for name, (value, _) in read.items()}
    try:
        # A null time is passed on, and makes query_time() null.
        value = compile_row(expr, plan.schema)({**row, **known}, q)  # type: ignore[arg-type]
    except ValueStateError:
        return None, "error"
    return value, "value"


def answer(
    plan: ViewPlan,
    rows: Sequence[Row],
    key: Sequence[Any],
    q: int | None,
    inclusive: bool = False,
    lag: int = 0,
    request: Row | None = None,
    delay: int = 0,
) -> dict[str, Answer]:
    """Every aggregation and derived feature of a plan; times are UTC µs, ``key`` in key order.

    Aggregations are as of ``lag`` µs before q; decay and derived features use q itself. An event
    is known ``delay`` µs after its available_at.
    """
    if q is None or any(part is None for part in key):
        return dict.fromkeys((*plan.aggregations, *(n for n, _ in plan.derived)), NULL)
    events = [row for row in counting(plan, rows) if _key(plan, row) == tuple(key)]
    events = link_events(plan.view, events)
    seen = q - lag
    known = [row for row in events if _known(plan, row, seen, inclusive, delay)]
    events = _without_cancelled(plan, known)
    answers = {
        name: _aggregate(
            plan, a, with_request(plan, a, events, key, request or {}, seen, lag, delay), seen, lag
        )
        for name, a in plan.aggregations.items()
    }
    for name, expr in plan.derived:
        answers[name] = _derived(plan, expr, answers, q)
    return answers


def counting(plan: ViewPlan, rows: Sequence[Row]) -> list[Row]:
    """Well-formed events that are neither late nor duplicates."""
    source = plan.view.source
    time, available = source.event_time, source.available_at
    good = [row for row in rows if row[time] is not None and row[available] is not None]
    if source.lateness is not None:
        good = [row for row in good if row[available] - row[time] <= source.lateness]
    if source.event_id is None:
        return good
    window = source.duplicates_within or float("inf")
    earlier_times: dict[Any, list[int]] = {}
    kept = set()
    for row in sorted(good, key=lambda r: (r[available], r[time], _content(plan, r))):
        times = earlier_times.setdefault(_id(plan, row), [])
        if not any(row[available] - earlier <= window for earlier in times):
            kept.add(id(row))
        times.append(row[available])
    return [row for row in good if None in _id(plan, row) or id(row) in kept]


def _without_cancelled(plan: ViewPlan, rows: list[Row]) -> list[Row]:
    """Removes the before-images, and for each of them one row with the same values."""
    source = plan.view.source
    if source.before_image is None:
        return rows
    ignored = {source.before_image, source.available_at, source.sequence, *source.id_columns}
    names = [name for name in sorted(source.columns) if name not in ignored]
    left = [row for row in rows if not row[source.before_image]]
    for image in (row for row in rows if row[source.before_image]):
        same = [
            row for row in left if repr([row[n] for n in names]) == repr([image[n] for n in names])
        ]
        left = [row for row in left if not same or row is not same[0]]
    return left


def _content(plan: ViewPlan, row: Row) -> Any:
    """The row's values by column name, lists last: breaks ties independently of row order."""
    names = sorted(plan.view.source.columns.items(), key=lambda column: ("<" in column[1], column))
    values = [row[name] for name, _ in names]
    return [(v is None, v is not None and v != v, 0 if v is None else _rank(v)) for v in values]


def _key(plan: ViewPlan, row: Row) -> tuple[Any, ...]:
    parts = [plan.view.key.get(name, name) for name in plan.view.entity.keys]
    types = plan.view.source.view_columns
    try:
        return tuple(row[p] if isinstance(p, str) else compile_row(p, types)(row, 0) for p in parts)
    except ValueStateError:
        return (None,)


def _id(plan: ViewPlan, row: Row) -> tuple[Any, ...]:
    return tuple(row[name] for name in plan.view.source.id_columns)


def _known(plan: ViewPlan, row: Row, q: int, inclusive: bool, delay: int = 0) -> bool:
    source = plan.view.source
    latest = max(row[source.event_time], row[source.available_at] + delay)
    return bool(latest <= q if inclusive else latest < q)


def _aggregate(
    plan: ViewPlan, spec: Aggregation, events: list[Row], q: int, lag: int = 0
) -> Answer:
    seen = bool(events)
    stored, own = (
        [e for e in events if not e.get(IS_REQUEST)],
        [e for e in events if e.get(IS_REQUEST)],
    )
    if own and stored and _aggregate(plan, spec, stored, q, lag)[1] == "expired":
        far_future = q + 10**18  # only an event that counts can expire
        if _aggregate(plan, spec, own, far_future, lag)[1] == "expired":
            events = own
    if spec.window is not None:
        events = in_time_window(plan, spec, events, q)
    if spec.event_count is not None:
        events = newest_events(plan, spec, events, _taken, _order, _FAILED)
    taken = _taken(plan, spec, events)
    if _is_expired(plan, spec, [(row, 1) for row in events] if spec.event_count else taken, q):
        return None, "expired"
    try:
        value = _value(plan, spec, taken, q + lag)
    except ValueStateError:
        return None, "error"
    if not seen:
        return value, "absent"
    return value, "empty" if value is None or not taken else "value"


def _taken(plan: ViewPlan, spec: Aggregation, events: list[Row]) -> list[tuple[Row, Any]]:
    """The events that the aggregation counts, with their values."""
    schema = plan.view.source.view_columns
    value = statistics.compile_input(spec, schema)
    condition = None if spec.condition is None else compile_event(spec.condition, schema)
    taken = []
    for row in events:
        try:
            if condition is not None and condition(row, 0) is not True:
                continue
            if spec.group is not None and statistics.group_of(spec, schema, row) is None:
                continue
            found = 1 if value is None else value(row, 0)
        except ValueStateError:
            found = _FAILED
        if found is not None or spec.group is not None:
            taken.append((row, found))
    return taken


def _is_expired(plan: ViewPlan, spec: Aggregation, taken: list[tuple[Row, Any]], q: int) -> bool:
    ttl = plan.view.ttl
    times = [row[plan.view.source.event_time] for row, value in taken if value is not None]
    if ttl is None or spec.window is not None or not times:
        return False
    return bool(q - max(times) > ttl)


def _value(plan: ViewPlan, spec: Aggregation, taken: list[tuple[Row, Any]], q: int) -> Any:
    if any(value is _FAILED for _, value in taken):
        raise ValueStateError("a value could not be computed")
    if spec.group is None:
        return _finish(plan, spec, taken, q)
    groups: dict[Any, list[tuple[Row, Any]]] = {}
    for row, value in taken:
        group = statistics.group_of(spec, plan.view.source.view_columns, row)
        groups.setdefault(group, []).append((row, value))
    if len(groups) > 1_000:
        raise ValueStateError("too many groups")
    values = {
        _text(group): _finish(plan, spec, [(r, v) for r, v in of_group if v is not None], q)
        for group, of_group in groups.items()
    }
    kept = {group: value for group, value in sorted(values.items()) if value is not None}
    return kept if kept or spec.kind in ("count", "distinct", "approx_distinct") else None


def _finish(plan: ViewPlan, spec: Aggregation, taken: list[tuple[Row, Any]], q: int) -> Any:
    if spec.half_life is not None:
        return statistics.decayed(spec, [(r[plan.view.source.event_time], v) for r, v in taken], q)
    ordered = sorted(taken, key=lambda event: _order(plan, *event))
    values = [value for _, value in ordered]
    return _FINISH[spec.kind](spec, values)


def _order(plan: ViewPlan, row: Row, value: Any) -> Any:
    source = plan.view.source
    sequence = None if source.sequence is None else row[source.sequence]
    known = (0, 0) if sequence is None else (1, sequence)
    known = (2, 0) if IS_REQUEST in row else known
    return row[source.event_time], row[source.available_at], known, _rank(value)


def _rank(value: Any) -> Any:
    if isinstance(value, list):
        return [(-1, 0) if item is None else _rank(item) for item in value]
    return (0, 0) if value != value else (1, value)


def _sum(spec: Aggregation, values: list[Any]) -> Any:
    if not values:
        return None
    special = _special(values)
    if special is not None:
        return special
    total = sum((Fraction(value) for value in values), Fraction())
    if isinstance(values[0], int):
        if not -(2**63) <= total < 2**63:
            raise ValueStateError("beyond 64 bits")
        return int(total)
    return _rounded(total)


def _mean(spec: Aggregation, values: list[Any]) -> Any:
    if not values:
        return None
    special = _special(values)
    if special is not None:
        return special
    return _rounded(sum((Fraction(value) for value in values), Fraction()) / len(values))


def _special(values: list[Any]) -> float | None:
    floats = [value for value in values if isinstance(value, float)]
    if any(math.isnan(value) for value in floats):
        return math.nan
    infinite = {value for value in floats if math.isinf(value)}
    return None if not infinite else math.nan if len(infinite) == 2 else infinite.pop()


def _rounded(value: Fraction) -> float:
    try:
        return value.numerator / value.denominator
    except OverflowError:
        return math.inf if value > 0 else -math.inf


def _variance(spec: Aggregation, values: list[Any]) -> Any:
    freedom = len(values) - (not spec.is_population)
    if freedom < 1:
        return None
    if _special(values) is not None:
        return math.nan
    exact = [Fraction(value) for value in values]
    mean = sum(exact, Fraction()) / len(exact)
    return _rounded(sum(((value - mean) ** 2 for value in exact), Fraction()) / freedom)


def _stddev(spec: Aggregation, values: list[Any]) -> Any:
    found = _variance(spec, values)
    return None if found is None else math.sqrt(found)


def _extreme(choose: Callable[..., Any]) -> Callable[[Aggregation, list[Any]], Any]:
    def finish(spec: Aggregation, values: list[Any]) -> Any:
        if any(value != value for value in values):
            return math.nan
        return choose(values) if values else None

    return finish


def _ends(spec: Aggregation, values: list[Any]) -> Any:
    if not values:
        return None
    ordered = values if spec.kind == "first" else values[::-1]
    if spec.position is not None:
        ordered = [event[spec.position] for event in ordered]
    ordered = statistics.without_repeats(ordered) if spec.is_distinct else ordered
    return ordered[0] if spec.k is None else ordered[: spec.k]


def _top(spec: Aggregation, values: list[Any]) -> Any:
    return sorted(values, key=_rank, reverse=True)[: spec.k] or None


def _distinct(spec: Aggregation, values: list[Any]) -> Any:
    found = {_text(value) for value in values}
    if len(found) > 10_000:
        raise ValueStateError("too many")
    return len(found)


def _approx_distinct(spec: Aggregation, values: list[Any]) -> Any:
    """HyperLogLog as in its paper, register by register."""
    registers = [0] * 4_096
    for value in values:
        register, rank = register_and_rank(value + 0.0 if isinstance(value, float) else value)
        registers[register] = max(registers[register], rank)
    held = [float(registers.count(rank)) for rank in range(54)]
    z = 4_096 * _tau(1.0 - held[53] / 4_096)
    for rank in range(52, 0, -1):
        z = 0.5 * (z + held[rank])
    z += 4_096 * _sigma(held[0] / 4_096)
    return math.floor(1 / (2 * math.log(2)) * 4_096 * 4_096 / z + 0.5)


def _sigma(x: float) -> float:
    if x == 1.0:
        return math.inf
    found, power, before = x, 1.0, -1.0
    while found != before:
        x, before = x * x, found
        found, power = found + x * power, power * 2
    return found


def _tau(x: float) -> float:
    if x in (0.0, 1.0):
        return 0.0
    found, power, before = 1.0 - x, 1.0, -1.0
    while found != before:
        x, before, power = math.sqrt(x), found, power / 2
        found -= (1.0 - x) ** 2 * power
    return found / 3


def _histogram(spec: Aggregation, values: list[Any]) -> Any:
    counts: dict[str, int] = {}
    for value in values:
        counts[_text(value)] = counts.get(_text(value), 0) + 1
    if len(counts) > 1_000:
        raise ValueStateError("too many")
    return dict(sorted(counts.items()))


def _text(value: Any) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return "nan" if value != value else repr(value + 0.0)
    return value if isinstance(value, str) else repr(value)


def _quantiles(spec: Aggregation, values: list[Any]) -> Any:
    """The exact values at the nearest ranks; engines may differ by 1 %."""
    if not values:
        return None
    ordered = sorted((float(value) for value in values), key=_rank)
    ranks = [max(1, math.ceil(quantile * len(ordered))) for quantile in spec.quantiles]
    return [ordered[rank - 1] for rank in ranks]


_FINISH: dict[str, Callable[[Aggregation, list[Any]], Any]] = {
    **statistics.FINISH,
    "approx_distinct": _approx_distinct,
    "approx_quantiles": _quantiles,
    "count": lambda spec, values: len(values),
    "distinct": _distinct,
    "first": _ends,
    "histogram": _histogram,
    "last": _ends,
    "max": _extreme(max),
    "mean": _mean,
    "min": _extreme(min),
    "stddev": _stddev,
    "sum": _sum,
    "top_k": _top,
    "variance": _variance,
}


def _derived(plan: ViewPlan, expr: Any, answers: Mapping[str, Answer], q: int) -> Answer:
    read = [answers[name] for name in feature_references(expr)]
    if any(state == "error" for _, state in read):
        return None, "error"
    row = {f"@{name}": value for name, (value, _) in answers.items()}
    try:
        value = compile_row(expr, plan.schema)(row, q)
    except ValueStateError:
        return None, "error"
    return value, "value" if value is not None else derived_state([state for _, state in read])


def derived_state(read: Sequence[str]) -> str:
    """The state of a derived feature that is null, by the states of the features that it reads."""
    for state in ("expired", "empty", "absent"):
        if state in read:
            return state
    return "empty"


def register_and_rank(value: Any) -> tuple[int, int]:
    """The first 12 bits of a value's hash, and one more than the zeros that follow them."""
    out = BinaryWriter()
    out.value(value if value == value else None)
    bits = f"{int(blake2b(out.done(), digest_size=8).hexdigest(), 16):064b}"
    return int(bits[:12], 2), (bits[12:] + "1").index("1") + 1
