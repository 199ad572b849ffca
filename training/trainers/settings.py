"""Trainer parameter defaults and validation. Imports no training libraries."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from typing import Any

from tondo.features.errors import BadInput
from tondo.features.values.naming import did_you_mean

NETWORK_DEFAULTS: Mapping[str, Mapping[str, Any]] = {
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
"""The default parameters of each framework.

``items`` names the views and columns on the item side of a two-tower model.
"""
MODULE_DEFAULTS: Mapping[str, Any] = {
    "learning_rate": 0.003,
    "batch_size": 512,
    "weight_decay": 1e-4,
    "gradient_clip": 0.0,
    "precision": "auto",
    "strategy": "ddp",
}
"""The parameters with which Tondo trains a user's network. Others go to its constructor."""
_MODULE_CHOICES = {"precision": ("auto", "float32", "bfloat16"), "strategy": ("ddp", "fsdp")}
_OPTIMIZER_PARAMETERS = ("learning_rate", "weight_decay")


def resolve_module_settings(
    name: str, module: Callable[..., Any], parameters: Mapping[str, Any]
) -> tuple[dict[str, Any], dict[str, Any]]:
    """Returns the training settings, and the keyword arguments of the module's constructor.

    Raises BadInput for a parameter that is invalid, missing or would have no effect.
    """
    signature, title = inspect.signature(module), getattr(module, "__name__", "the module")
    accepted = [*signature.parameters.values()][1:]
    takes_any = any(each.kind is each.VAR_KEYWORD for each in accepted)
    names = {each.name for each in accepted if each.kind is not each.VAR_KEYWORD}
    settings, arguments = dict(MODULE_DEFAULTS), {}
    for key, value in parameters.items():
        if key in MODULE_DEFAULTS:
            settings |= check_parameters(name, "neural network", {key: value}, MODULE_DEFAULTS)
        if key in names or (takes_any and key not in (*MODULE_DEFAULTS, "objective")):
            arguments[key] = value
        elif key in _OPTIMIZER_PARAMETERS and hasattr(module, "configure_optimizers"):
            raise BadInput(
                f"{name}: {title} configures its own optimizer, but does not take {key}",
                f"Add {key} to the arguments of its __init__, or remove the parameter.",
            )
        elif key not in (*MODULE_DEFAULTS, "objective"):
            hint = did_you_mean(key, [*sorted(names), *MODULE_DEFAULTS], "parameters")
            raise BadInput(f"{name}: {title} has no parameter {key!r}", hint)
    for key, choices in _MODULE_CHOICES.items():
        if settings[key] not in choices:
            message = f"{name}: {key} cannot be {settings[key]!r}"
            raise BadInput(message, f"Choose one of {', '.join(choices)}.")
    try:
        signature.bind(None, **arguments)
    except TypeError as error:
        raise BadInput(
            f"{name}: {title} cannot be built: {error}",
            "Its first argument receives the inputs' sizes. Put the others in parameters=.",
        ) from None
    return settings, arguments


def resolve_network_settings(
    name: str, framework: str, parameters: Mapping[str, Any]
) -> dict[str, Any]:
    """Merges a model's parameters with the defaults. Raises BadInput for an invalid parameter."""
    defaults = NETWORK_DEFAULTS[framework]
    overrides = check_parameters(name, "neural network", parameters, defaults)
    if overrides.get("pretrained", defaults.get("pretrained")) == "":
        raise BadInput(
            f"{name} does not specify a pretrained model",
            "Add parameters={'pretrained': 'sentence-transformers/all-MiniLM-L6-v2'}.",
        )
    if overrides.get("int8") and overrides.get("items"):
        raise BadInput(
            f"{name}: two-tower models do not support int8", "Remove the int8 parameter."
        )
    return {**defaults, **overrides}


def check_parameters(
    model: str, kind: str, parameters: Mapping[str, Any], defaults: Mapping[str, Any]
) -> dict[str, Any]:
    """Returns the parameters without the objective. Raises BadInput for an invalid one."""
    overrides = {name: value for name, value in parameters.items() if name != "objective"}
    for name, value in overrides.items():
        if name not in defaults:
            hint = did_you_mean(name, defaults, "parameters")
            raise BadInput(f"{model}: unknown {kind} parameter {name!r}", hint)
        if problem := describe_type_mismatch(value, defaults[name]):
            raise BadInput(f"{model}: {name}={value!r} must be {problem}", "Correct the value.")
    return overrides


def describe_type_mismatch(value: Any, default: Any) -> str:
    """Describes the expected type if ``value`` is invalid; otherwise returns ""."""
    if isinstance(default, str):
        return "" if isinstance(value, str) else "a string"
    if isinstance(default, bool):
        return "" if isinstance(value, bool) else "true or false"
    if default == ():
        is_name_list = isinstance(value, list | tuple) and all(isinstance(n, str) for n in value)
        return "" if is_name_list else "a list of names"
    if isinstance(default, tuple):
        is_width_list = isinstance(value, list | tuple) and not any(
            describe_type_mismatch(n, 1) for n in value
        )
        return "" if is_width_list else "a list of positive integers"
    if isinstance(default, int):
        is_positive_int = isinstance(value, int) and not isinstance(value, bool) and value > 0
        return "" if is_positive_int else "a positive integer"
    is_number = isinstance(value, int | float) and not isinstance(value, bool)
    return "" if is_number and 0 <= value < float("inf") else "a non-negative number"


def parameters_at_round(parameters: Mapping[str, Any], rounds: int) -> dict[str, Any]:
    """Returns the parameters in effect after ``rounds`` rounds.

    ``schedule`` is a list of (start round, new values) pairs. A change takes effect with the next
    block of ``report_every`` rounds. Raises BadInput for a malformed schedule.
    """
    active_parameters = dict(parameters)
    schedule = active_parameters.pop("schedule", ())
    try:
        for start, changes in schedule:
            active_parameters |= changes if start <= rounds else {}
    except TypeError, ValueError:
        message = f"the schedule {schedule!r} is not a list of [round, parameters] pairs"
        raise BadInput(message, "Use a schedule such as [[100, {eta: 0.1}]].") from None
    return active_parameters
