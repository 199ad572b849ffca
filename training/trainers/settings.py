"""The parameters of trainers, without importing their libraries."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tondo.features.errors import BadInput
from tondo.features.values.naming import did_you_mean

DEFAULTS: Mapping[str, Mapping[str, Any]] = {
    "torch": {
        "hidden": (64, 32),
        "learning_rate": 0.003,
        "batch_size": 512,
        "weight_decay": 1e-4,
        "items": (),
        "vector": 32,
        "int8": False,
    },
    "text": {
        "pretrained": "",
        "max_tokens": 64,
        "tuned_layers": 1,
        "learning_rate": 3e-4,
        "batch_size": 16,
        "weight_decay": 0.01,
        "int8": False,
    },
}
"""The parameters of each framework, with their values unless others are given.

``items`` are names, the views and columns of the item's side of two towers.
"""


def settings_of(name: str, framework: str, parameters: Mapping[str, Any]) -> dict[str, Any]:
    """The parameters of a model, completed. Raises BadInput for an unknown or impossible one."""
    known = DEFAULTS[framework]
    chosen = {name: value for name, value in parameters.items() if name != "objective"}
    for parameter, value in chosen.items():
        if parameter not in known:
            hint = did_you_mean(parameter, known, "parameters")
            raise BadInput(f"{name}: a neural network has no parameter {parameter!r}", hint)
        if problem := _problem(value, known[parameter]):
            raise BadInput(f"{name}: {parameter}={value!r} is not {problem}", "Choose another one.")
    if chosen.get("pretrained", known.get("pretrained")) == "":
        raise BadInput(
            f"{name} does not say which pretrained model it starts from",
            "Add parameters={'pretrained': 'sentence-transformers/all-MiniLM-L6-v2'}.",
        )
    if chosen.get("int8") and chosen.get("items"):
        raise BadInput(f"{name}: two towers have no weights of 8 bits", "Leave int8 out.")
    return {**known, **chosen}


def _problem(value: Any, default: Any) -> str:
    """What the value should be, or "" if it is that."""
    if isinstance(default, str):
        return "" if isinstance(value, str) else "a text"
    if isinstance(default, bool):
        return "" if isinstance(value, bool) else "true or false"
    if default == ():
        are_names = isinstance(value, list | tuple) and all(isinstance(n, str) for n in value)
        return "" if are_names else "a list of names"
    if isinstance(default, tuple):
        are_widths = isinstance(value, list | tuple) and not any(_problem(n, 1) for n in value)
        return "" if are_widths else "a list of whole numbers above 0"
    if isinstance(default, int):
        is_count = isinstance(value, int) and not isinstance(value, bool) and value > 0
        return "" if is_count else "a whole number above 0"
    is_number = isinstance(value, int | float) and not isinstance(value, bool)
    return "" if is_number and 0 <= value < float("inf") else "a number from 0"


def parameters_at(parameters: Mapping[str, Any], rounds: int) -> dict[str, Any]:
    """The parameters after so many rounds.

    ``schedule`` lists changes as pairs: the round from which on they hold, and the new values. A
    change takes effect with the next block of ``report_every`` rounds. Raises BadInput for anything
    else.
    """
    current = dict(parameters)
    schedule = current.pop("schedule", ())
    try:
        for start, changed in schedule:
            current |= changed if start <= rounds else {}
    except (TypeError, ValueError):
        what = f"the schedule {schedule!r} is not a list of rounds with parameters"
        raise BadInput(what, "Write [[100, {eta: 0.1}]].") from None
    return current
