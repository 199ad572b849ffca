"""The packages of both sides of two towers, which the package of the pairs contains."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from tondo.features.definitions.plan import ServicePlan, select_outputs
from tondo.features.values.frozen import FrozenMap
from tondo.training.package.answer import EMBEDDING, Answer
from tondo.training.package.columns import MatrixColumn, input_names
from tondo.training.package.structure.tensors import Architecture, inner_module, read_architecture

if TYPE_CHECKING:
    from tondo.training.package.writer import PackageContent

SIDES = ("query", "item")


def sides_of(content: PackageContent, model: Path) -> dict[str, PackageContent]:
    """The content of a package for each side by its name; none for other models.

    ``model`` is the file of the whole. The services have names of their own, such as
    ``SERVICE.item``, so that the log tells vectors from the scores of pairs.
    """
    towers = read_architecture(model) if content.framework == "torch" else None
    if towers is None or towers.module != "towers":
        return {}
    items = towers.arguments["items"]
    others = [place for place in range(towers.arguments["columns"]) if place not in items]
    sides = zip(SIDES, (others, items), strict=True)
    return {side: _side(content, model, towers, side, places) for side, places in sides}


def plan_of(plan: ServicePlan, columns: Sequence[MatrixColumn]) -> ServicePlan:
    """The plan for what some columns read, without the keys and request fields of the others."""
    read = {name for column in columns for name in column.expr.names()}
    some = select_outputs(plan, read)
    requests = tuple(request for request in some.requests if request.features)
    return replace(some, requests=requests, unread=FrozenMap())


def _side(
    content: PackageContent, model: Path, towers: Architecture, side: str, places: Sequence[int]
) -> PackageContent:
    tower, names = Architecture("tower", towers.arguments[side]), input_names(content.columns)
    inputs = {names[place] for place in places}
    columns = tuple(
        column for column in content.columns if inputs.intersection(input_names([column]))
    )
    plan = plan_of(content.plan, columns)
    outputs = {output.column for output in plan.outputs}
    return replace(
        content,
        plan=replace(plan, name=f"{plan.name}.{side}"),
        columns=columns,
        model=inner_module(model, side, tower),
        reference={k: v for k, v in content.reference.items() if k.partition("[")[0] in outputs},
        score_rows=content.score_rows[:, places],
        expected=None,
        answer=Answer(EMBEDDING, width=tower.arguments["outputs"]),
    )
