"""Describes a project's model files as data, which can be compared without running them."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from pydantic import BaseModel, ConfigDict

from tondo.app.installation.compose import Platform
from tondo.training.compression.distillation import STUDENT_OF_KEY
from tondo.training.gallery import ModelVersion
from tondo.training.provenance import code_state
from tondo.training.splits import SPLIT_END_SETTINGS


class ModelFileSummary(BaseModel):
    """A model folder's digest, and the settings that it may import from other files."""

    model_config = ConfigDict(extra="forbid")

    family: str
    digest: str
    label: str
    parameters: dict[str, Any]


def summarize_models(project: Path) -> Iterator[ModelFileSummary]:
    """Runs a project's model files, and describes each of them."""
    from tondo.app.projects.service.loading.paths import load_model, model_files

    for file in model_files(project):
        model = load_model(file)
        yield ModelFileSummary(
            family=model.family,
            digest=code_state(file.parent).digest,
            label=model.spine.label_text(),
            parameters={
                n: v for n, v in model.settings().items() if isinstance(v, int | float | str)
            },
        )


def describe_model_change(
    platform: Platform, version: ModelVersion, model: ModelFileSummary
) -> str:
    """Says how a model differs from the one that a version was trained from, or returns ""."""
    since = f"since {version.name} was trained"
    if model.digest != version.lineage.code_digest:
        return f"The model's files have changed {since}"
    if version.target not in ("", model.label):
        return f"The label has changed {since}"
    with platform.catalog() as catalog:
        run = catalog.find("Run", version.lineage.run_id)
    is_tuned = (platform.home.training / version.lineage.run_id / "search").exists()
    if run is None or is_tuned or STUDENT_OF_KEY in version.lineage.parameters:
        return ""  # its parameters need not have come from the file
    names = [
        name
        for name, value in model.parameters.items()
        if name not in (*run.resource.spec["settings"], *SPLIT_END_SETTINGS)
        and version.lineage.parameters.get(name) != value
    ]
    return f"The model's settings ({', '.join(names)}) have changed {since}" if names else ""
