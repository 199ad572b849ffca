"""Filters, sorts and compares training runs."""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from tondo.app.errors import BadInput
from tondo.app.models.runs.results import ListedRun, RunComparison, RunDetails
from tondo.app.times import parse_time
from tondo.features.values.naming import did_you_mean
from tondo.training.definition.metric_names import is_rising

_NESTED_FIELDS: Final = ("metrics", "parameters")
_TIME_FIELD = "began"
_CONDITION_PATTERN = re.compile(r"\s*([\w.@-]+)\s*(!=|<=|>=|=|<|>|~)\s*(.*?)\s*", re.DOTALL)
_OPERATORS: Mapping[str, Callable[[Any, Any], bool]] = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_COMPARED_FIELDS = (
    *("model", "parameters", "code", "data", "features", "environment", "metrics"),
    *("cpuSeconds", "gpuSeconds", "cost"),
)


def filter_runs(runs: Sequence[ListedRun], conditions: Iterable[str]) -> list[ListedRun]:
    """Returns the runs that match all conditions, such as ``auc>0.7`` or ``by=robin``.

    Runs that lack the field do not match. Raises BadInput for an unknown field.
    """
    matching_runs = list(runs)
    for text in conditions:
        name, op, value = parse_condition(text)
        _check_field_name(runs, name)
        matching_runs = [
            run
            for run in matching_runs
            if _matches_condition(name, get_run_value(run, name), op, value)
        ]
    return matching_runs


def parse_condition(text: str) -> tuple[str, str, str]:
    """Splits a condition like ``auc>0.7`` into name, operator and value. Raises BadInput."""
    match = _CONDITION_PATTERN.fullmatch(text)
    if match is None:
        hint = "Use NAME OP VALUE, for example auc>0.7. Operators: = != < <= > >= ~ (contains)."
        raise BadInput(f"{text!r} is not a valid condition", hint)
    name, op, value = match.groups()
    return name, op, value


def sort_runs(runs: Sequence[ListedRun], name: str) -> list[ListedRun]:
    """Sorts runs by a field, best metric first. Runs without the field come last."""
    _check_field_name(runs, name)
    sortable_runs = [run for run in runs if get_run_value(run, name) is not None]
    keys = _to_comparable(name, *(get_run_value(run, name) for run in sortable_runs))
    directions = (run.get("better", {}).get(name) for run in sortable_runs)
    is_descending = is_rising(name) or next(directions, None) == "higher"
    order = sorted(range(len(sortable_runs)), key=keys.__getitem__, reverse=is_descending)
    unsortable_runs = [run for run in runs if get_run_value(run, name) is None]
    return [*(sortable_runs[index] for index in order), *unsortable_runs]


def get_run_value(run: Mapping[str, Any], name: str) -> Any:
    """Looks up a name in a run's fields, then its metrics, then its parameters."""
    scopes = (run, *(run.get(group) or {} for group in _NESTED_FIELDS))
    return next((scope[name] for scope in scopes if name in scope), None)


def compare(runs: Sequence[RunDetails]) -> RunComparison:
    """Compares runs field by field, separating differing fields from identical fields."""
    flat_runs = [dict(_flatten({name: run.get(name) for name in _COMPARED_FIELDS})) for run in runs]
    all_names = dict.fromkeys(name for flat_run in flat_runs for name in flat_run)
    names = sorted(all_names, key=lambda name: _COMPARED_FIELDS.index(name.partition(".")[0]))
    values = {name: [flat_run.get(name) for flat_run in flat_runs] for name in names}
    return {
        "runs": [run["run"] for run in runs],
        "different": [{"name": n, "values": v} for n, v in values.items() if not _all_equal(v)],
        "equal": {name: flat_run[0] for name, flat_run in values.items() if _all_equal(flat_run)},
    }


def _flatten(data: Mapping[str, Any], prefix: str = "") -> Iterable[tuple[str, Any]]:
    for name, value in data.items():
        if isinstance(value, Mapping):
            yield from _flatten(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}", value


def _all_equal(values: Sequence[Any]) -> bool:
    return all(value == values[0] for value in values)


def _check_field_name(runs: Sequence[ListedRun], name: str) -> None:
    names = {
        key for run in runs for scope in (run, *(run[g] for g in _NESTED_FIELDS)) for key in scope
    }
    if runs and name not in names:
        raise BadInput(
            f"unknown run field {name!r}", did_you_mean(name, names - set(_NESTED_FIELDS), "names")
        )


def _matches_condition(name: str, value: Any, op: str, text: str) -> bool:
    if value is None:
        return False
    if op == "~":
        return text.lower() in str(value).lower()
    return _OPERATORS[op](*_to_comparable(name, value, text))


def _to_comparable(name: str, *values: Any) -> list[Any]:
    """Coerces values to a common type for comparison: timestamp, number or string."""
    if name == _TIME_FIELD:
        return [parse_time(value) for value in values]
    try:
        return [float(value) for value in values]
    except TypeError, ValueError:
        return [str(value).lower() for value in values]
