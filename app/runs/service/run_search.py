"""Selects, sorts and compares runs by anything that is known about them."""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from tondo.app.errors import BadInput
from tondo.app.runs.results import ListedRun, RunComparison, RunDetails
from tondo.app.times import read_moment
from tondo.features.values.naming import did_you_mean
from tondo.training.metrics import RISING

_GROUPS: Final = ("metrics", "parameters")
_TIME = "began"
_CONDITION = re.compile(r"\s*([\w.@-]+)\s*(!=|<=|>=|=|<|>|~)\s*(.*?)\s*", re.DOTALL)
_OPERATORS: Mapping[str, Callable[[Any, Any], bool]] = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_COMPARED = (
    *("model", "parameters", "code", "data", "features", "environment", "metrics"),
    *("cpuSeconds", "gpuSeconds", "cost"),
)


def select(runs: Sequence[ListedRun], conditions: Iterable[str]) -> list[ListedRun]:
    """The runs for which every condition holds, such as ``auc>0.7`` or ``by=robin``.

    A run without the value does not match. Raises BadInput for a name that no run has.
    """
    selected = list(runs)
    for text in conditions:
        name, sign, value = read_condition(text)
        _check_name(runs, name)
        selected = [run for run in selected if _holds(name, value_of(run, name), sign, value)]
    return selected


def read_condition(text: str) -> tuple[str, str, str]:
    """The name, the sign and the value of a condition such as ``auc>0.7``. Raises BadInput."""
    parts = _CONDITION.fullmatch(text)
    if parts is None:
        hint = "Write NAME, one of = != < <= > >= ~ (contains), and a value: auc>0.7."
        raise BadInput(f"{text!r} is not a condition", hint)
    name, sign, value = parts.groups()
    return name, sign, value


def sort(runs: Sequence[ListedRun], name: str) -> list[ListedRun]:
    """The runs by a value, best metrics first; those without it come last, in their order."""
    _check_name(runs, name)
    valued = [run for run in runs if value_of(run, name) is not None]
    keys = _alike(name, *(value_of(run, name) for run in valued))
    order = sorted(range(len(valued)), key=keys.__getitem__, reverse=name in RISING)
    others = [run for run in runs if value_of(run, name) is None]
    return [*(valued[place] for place in order), *others]


def value_of(run: Mapping[str, Any], name: str) -> Any:
    """A value by its name: a field of the run, else a metric, else a parameter."""
    places = (run, *(run.get(group) or {} for group in _GROUPS))
    return next((place[name] for place in places if name in place), None)


def compare(runs: Sequence[RunDetails]) -> RunComparison:
    """The values that differ between the runs, each with one value per run, and the equal ones."""
    facts = [dict(_flat({name: run.get(name) for name in _COMPARED})) for run in runs]
    all_names = dict.fromkeys(name for each in facts for name in each)
    names = sorted(all_names, key=lambda name: _COMPARED.index(name.partition(".")[0]))
    values = {name: [each.get(name) for each in facts] for name in names}
    return {
        "runs": [run["run"] for run in runs],
        "different": [{"name": n, "values": v} for n, v in values.items() if not _is_same(v)],
        "equal": {name: each[0] for name, each in values.items() if _is_same(each)},
    }


def _flat(data: Mapping[str, Any], before: str = "") -> Iterable[tuple[str, Any]]:
    for name, value in data.items():
        if isinstance(value, Mapping):
            yield from _flat(value, f"{before}{name}.")
        else:
            yield f"{before}{name}", value


def _is_same(values: Sequence[Any]) -> bool:
    return all(value == values[0] for value in values)


def _check_name(runs: Sequence[ListedRun], name: str) -> None:
    known = {key for run in runs for place in (run, *(run[g] for g in _GROUPS)) for key in place}
    if runs and name not in known:
        raise BadInput(f"no run has {name!r}", did_you_mean(name, known - set(_GROUPS), "names"))


def _holds(name: str, value: Any, sign: str, text: str) -> bool:
    if value is None:
        return False
    if sign == "~":
        return text.lower() in str(value).lower()
    return _OPERATORS[sign](*_alike(name, value, text))


def _alike(name: str, *values: Any) -> list[Any]:
    """The values as times, as numbers if all are, else as text."""
    if name == _TIME:
        return [read_moment(value) for value in values]
    try:
        return [float(value) for value in values]
    except (TypeError, ValueError):
        return [str(value).lower() for value in values]
