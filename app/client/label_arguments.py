"""Converts the ``label`` argument of a join to request fields."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tondo.app.errors import BadInput, NotFound, usage
from tondo.features.definitions.labels import Label
from tondo.features.definitions.serial import to_data
from tondo.features.system.project_folders import DEFINITIONS_FILE
from tondo.features.values.naming import did_you_mean


def label_fields(label: Label | str, project: str | Path | None) -> dict[str, Any]:
    """Returns the field for a ``source:column`` reference, a ``Label`` or the name of one."""
    if isinstance(label, str) and label and ":" not in label:
        with usage():
            label = _find_label(label, Path(project or ".").resolve())
    if not isinstance(label, Label | str):
        raise BadInput(
            f"cannot use a value of type {type(label).__name__} as a label",
            "Pass Label(source, count() > 0, within=days(7), on='…'), or 'source:column'.",
        )
    return {"label": label} if isinstance(label, str) else {"labelDefinition": to_data(label)}


def _find_label(name: str, project: Path) -> Label:
    """Finds a variable in a project's definitions or models, or the label of a model family."""
    from tondo.app.projects.apply import run_file
    from tondo.features.system.project_folders import model_files

    files = [project / DEFINITIONS_FILE, *model_files(project)] if project.is_dir() else [project]
    labels: dict[str, set[Label]] = {}
    for file in (each for each in files if each.is_file() and each.suffix == ".py"):
        variables = dict(vars(run_file(file)))
        if spine := getattr(variables.get("MODEL"), "spine", None):
            variables[variables["MODEL"].family] = spine.label
        for variable, value in variables.items():
            if isinstance(value, Label):
                labels.setdefault(variable, set()).add(value)
    if not labels:
        raise BadInput(
            f"{name!r} is not a valid label reference",
            "Use the format source:column, or run this in a project that defines the Label.",
        )
    if name not in labels:
        raise NotFound(f"label {name!r} not found", did_you_mean(name, labels, "labels"))
    if len(labels[name]) > 1:
        raise BadInput(f"several different labels are named {name!r}", "Rename one of them.")
    return labels[name].pop()
