"""Adds files and resources to a project."""

from __future__ import annotations

from pathlib import Path

MODEL = (
    "from tondo.training import CanvasModel, RandomSplit, Spine\n"
    '{} = CanvasModel(family="shop.other", service="fraud", spine=Spine(table="lake.t", label="y"),'
    ' split=RandomSplit(by="card"))\n'
)
MONITOR = "apiVersion: tondo/v1\nkind: Monitor\nmetadata: {name: extra}\nspec: {family: f}\n"


def add(project: Path, name: str, text: str) -> Path:
    """Appends to a file of a project, which may be new."""
    file = project / name
    file.parent.mkdir(parents=True, exist_ok=True)
    with file.open("a") as opened:
        opened.write(f"\n{text}\n")
    return file


def resource(kind: str, spec: str) -> str:
    """A resource called x, in YAML."""
    return f"apiVersion: tondo/v1\nkind: {kind}\nmetadata: {{name: x}}\nspec: {spec}"
