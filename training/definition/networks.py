"""Checks the fields with which a model brings its own network, and its kinds of outputs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from tondo.features.errors import DefinitionError
from tondo.training.definition.kinds import HEAD_KINDS

if TYPE_CHECKING:
    from tondo.training.canvas import CanvasModel


def check_network_fields(model: CanvasModel) -> None:
    """Raises DefinitionError if ``module``, ``loss`` or ``encodings`` could not take effect."""
    family = model.family
    if model.module is None:
        for name in ("loss", "encodings"):
            if getattr(model, name):
                raise DefinitionError(
                    f"{family} has {name}=, which needs a network of your own",
                    f"Add module=, or remove {name}=.",
                )
        return
    if hasattr(model.module, "state_dict") and not isinstance(model.module, type):
        name = type(model.module).__name__
        raise DefinitionError(
            f"{family}: module is a network that is already built",
            f"Pass its class, as in module={name}. Tondo calls it with the inputs' sizes.",
        )
    if model.framework != "torch":
        raise DefinitionError(
            f"{family}: a module cannot be trained with framework={model.framework!r}",
            "Remove framework=.",
        )
    if model.answer_kind == "retrieval":
        raise DefinitionError(
            f"{family}: only the built-in two towers can learn answer='retrieval'",
            "Remove module=, or use answer='ranking'.",
        )
    if model.loss and hasattr(model.module, "training_step"):
        raise DefinitionError(
            f"{family}: a Lightning module computes its loss in training_step", "Remove loss=."
        )


def check_output_kinds(model: CanvasModel) -> None:
    """Raises DefinitionError unless an ``answer`` by name gives each label a supported kind."""
    if not isinstance(model.answer, Mapping):
        return
    if not isinstance(model.spine.label, Mapping) or {*model.answer} != {*model.spine.label}:
        labels = ", ".join(f'"{name}": "COLUMN"' for name in model.answer)
        raise DefinitionError(
            f"{model.family}: answer= and the spine's label= must have the same names",
            f"Set Spine(label={{{labels}}}).",
        )
    for name, kind in model.answer.items():
        if kind not in HEAD_KINDS:
            raise DefinitionError(
                f"{model.family}: output {name!r} cannot be of the kind {kind!r}",
                f"Each of several outputs is one number: choose {' or '.join(HEAD_KINDS)}.",
            )
    if model.output_kinds and model.module is None and model.train is None:
        raise DefinitionError(
            f"{model.family}: a probability among several outputs needs a network of your own",
            "Add module=, or train one model for each label.",
        )
