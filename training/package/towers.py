"""Builds the query and item packages nested in a two-tower model's package."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from tondo.training.package.answer import EMBEDDING, Answer
from tondo.training.package.columns import input_names
from tondo.training.package.content import PackageContent
from tondo.training.package.plan_pruning import prune_plan
from tondo.training.package.structure.tensors import (
    Architecture,
    extract_submodule,
    read_architecture,
)

TOWER_NAMES = ("query", "item")


def tower_contents(content: PackageContent, model_path: Path) -> dict[str, PackageContent]:
    """Returns each tower's package content by name, or {} for other models.

    ``model_path`` is the full model's file. Each tower gets its own service name, such as
    ``SERVICE.item``, so that the log distinguishes embeddings from pair scores.
    """
    architecture = read_architecture(model_path) if content.framework == "torch" else None
    if architecture is None or architecture.module != "towers":
        return {}
    item_indexes = architecture.arguments["items"]
    query_indexes = [
        index for index in range(architecture.arguments["columns"]) if index not in item_indexes
    ]
    tower_indexes = zip(TOWER_NAMES, (query_indexes, item_indexes), strict=True)
    return {
        tower_name: _build_tower_content(content, model_path, architecture, tower_name, indexes)
        for tower_name, indexes in tower_indexes
    }


def _build_tower_content(
    content: PackageContent,
    model_path: Path,
    architecture: Architecture,
    tower_name: str,
    indexes: Sequence[int],
) -> PackageContent:
    tower, names = (
        Architecture("tower", architecture.arguments[tower_name]),
        input_names(content.columns),
    )
    inputs = {names[index] for index in indexes}
    columns = tuple(
        column for column in content.columns if inputs.intersection(input_names([column]))
    )
    plan = prune_plan(content.plan, columns)
    outputs = {output.column for output in plan.outputs}
    return replace(
        content,
        plan=replace(plan, name=f"{plan.name}.{tower_name}"),
        columns=columns,
        model=extract_submodule(model_path, tower_name, tower),
        reference={k: v for k, v in content.reference.items() if k.partition("[")[0] in outputs},
        score_rows=content.score_rows[:, indexes],
        expected=None,
        drift_rows=None,
        answer=Answer(EMBEDDING, width=tower.arguments["outputs"]),
    )
