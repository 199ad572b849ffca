"""Checks the fields with which a model brings its own network, and its kinds of outputs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from tondo.features.errors import DefinitionError
from tondo.training.definition.kinds import HEAD_KINDS


def check_network_fields(
    family: str, module: Callable[..., Any] | None, *, framework: str, kind: str, **options: Any
) -> None:
    """Raises DefinitionError if a module or its ``options``, such as ``loss``, have no effect."""
    if module is None:
        for name, value in options.items():
            if value:
                raise DefinitionError(
                    f"{family} has {name}=, which needs a network of your own",
                    f"Add module=, or remove {name}=.",
                )
        return
    if hasattr(module, "state_dict") and not isinstance(module, type):
        name = type(module).__name__
        raise DefinitionError(
            f"{family}: module is a network that is already built",
            f"Pass its class, as in module={name}. Tondo calls it with the inputs' sizes.",
        )
    if framework != "torch":
        raise DefinitionError(
            f"{family}: a module cannot be trained with framework={framework!r}",
            "Remove framework=.",
        )
    if kind == "retrieval":
        raise DefinitionError(
            f"{family}: only the built-in two towers can learn answer='retrieval'",
            "Remove module=, or use answer='ranking'.",
        )
    if options["loss"] and hasattr(module, "training_step"):
        raise DefinitionError(
            f"{family}: a Lightning module computes its loss in training_step", "Remove loss=."
        )


def check_output_kinds(family: str, answer: object, label: object, *, has_own_code: bool) -> None:
    """Raises DefinitionError unless an ``answer`` by name gives each label a supported kind."""
    if not isinstance(answer, Mapping):
        return
    if not isinstance(label, Mapping) or {*answer} != {*label}:
        labels = ", ".join(f'"{name}": "COLUMN"' for name in answer)
        raise DefinitionError(
            f"{family}: answer= and the spine's label= must have the same names",
            f"Set Spine(label={{{labels}}}).",
        )
    for name, kind in answer.items():
        if kind not in HEAD_KINDS:
            raise DefinitionError(
                f"{family}: output {name!r} cannot be of the kind {kind!r}",
                f"Each of several outputs is one number: choose {' or '.join(HEAD_KINDS)}.",
            )
    if "probability" in answer.values() and not has_own_code:
        raise DefinitionError(
            f"{family}: a probability among several outputs needs a network of your own",
            "Add module=, or train one model for each label.",
        )
