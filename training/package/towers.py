"""Builds the query and item packages nested in a two-tower model's package."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from tondo.features.definitions.plan import ServicePlan, select_outputs
from tondo.features.values.frozen import FrozenMap
from tondo.training.package.answer import EMBEDDING, Answer
from tondo.training.package.columns import MatrixColumn, input_names
from tondo.training.package.structure.tensors import (
    Architecture,
    extract_submodule,
    read_architecture,
)

if TYPE_CHECKING:
    from tondo.training.package.writer import PackageContent

SIDES = ("query", "item")


def tower_contents(content: PackageContent, model: Path) -> dict[str, PackageContent]:
    """Returns each tower's package content by name, or {} for other models.

    ``model`` is the full model's file. Each tower gets its own service name, such as
    ``SERVICE.item``, so that the log distinguishes embeddings from pair scores.
    """
    towers = read_architecture(model) if content.framework == "torch" else None
    if towers is None or towers.module != "towers":
        return {}
    item_indexes = towers.arguments["items"]
    query_indexes = [
        index for index in range(towers.arguments["columns"]) if index not in item_indexes
    ]
    sides = zip(SIDES, (query_indexes, item_indexes), strict=True)
    return {
        side: _build_tower_content(content, model, towers, side, indexes) for side, indexes in sides
    }


def prune_plan(plan: ServicePlan, columns: Sequence[MatrixColumn]) -> ServicePlan:
    """Prunes a plan to the outputs, keys and request fields that ``columns`` need."""
    outputs = {name for column in columns for name in column.expr.names()}
    subplan = select_outputs(plan, outputs)
    requests = tuple(request for request in subplan.requests if request.features)
    return replace(subplan, requests=requests, unread=FrozenMap())


def _build_tower_content(
    content: PackageContent, model: Path, towers: Architecture, side: str, indexes: Sequence[int]
) -> PackageContent:
    tower, names = Architecture("tower", towers.arguments[side]), input_names(content.columns)
    inputs = {names[index] for index in indexes}
    columns = tuple(
        column for column in content.columns if inputs.intersection(input_names([column]))
    )
    plan = prune_plan(content.plan, columns)
    outputs = {output.column for output in plan.outputs}
    return replace(
        content,
        plan=replace(plan, name=f"{plan.name}.{side}"),
        columns=columns,
        model=extract_submodule(model, side, tower),
        reference={k: v for k, v in content.reference.items() if k.partition("[")[0] in outputs},
        score_rows=content.score_rows[:, indexes],
        expected=None,
        answer=Answer(EMBEDDING, width=tower.arguments["outputs"]),
    )
