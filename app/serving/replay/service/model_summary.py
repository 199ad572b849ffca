"""Describes a project's model files as data, which can be compared without running them."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pydantic import BaseModel, ConfigDict

from tondo.app.catalog.model_differences import CODE_FIELD
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.training.canvas import STEPS
from tondo.training.compression.distillation import STUDENT_OF_KEY
from tondo.training.definition.digests import changed_fields, definition_digests, has_custom_steps
from tondo.training.gallery import ModelVersion
from tondo.training.provenance import folder_digest
from tondo.training.splits import SPLIT_END_SETTINGS


class ModelFileSummary(BaseModel):
    """Digests of a model's folder and fields. Older versions have only a label and parameters."""

    model_config = ConfigDict(extra="forbid")

    family: str
    digest: str
    label: str
    parameters: dict[str, Any]
    definition: dict[str, str] = {}
    code: dict[str, str] = {}


@dataclass(frozen=True, slots=True)
class ModelChange:
    """How a project's model differs from the one that a version was trained from.

    Attributes:
        text: A clause that describes the difference, or "" if none was found.
        keeps_rows: Whether the spine and the split are known to be the same.
        caveat: A sentence about the differences that could not be looked for.
    """

    text: str = ""
    keeps_rows: bool = True
    caveat: str = ""


def summarize_models(project: Path) -> Iterator[ModelFileSummary]:
    """Runs a project's model files, and describes each of them."""
    from tondo.app.projects.apply import capture_model, load_model
    from tondo.features.system.project_folders import model_files

    for file in model_files(project):
        model = load_model(file, may_be_stored=False)
        yield ModelFileSummary(
            family=model.family,
            digest=folder_digest(file.parent),
            label=model.spine.label_text(),
            parameters={
                n: v for n, v in model.settings().items() if isinstance(v, int | float | str)
            },
            definition=definition_digests(model, file),
            code=capture_model(model, file).definition.get(CODE_FIELD, {}),
        )


def find_model_change(
    platform: MetadataStores, version: ModelVersion, model: ModelFileSummary
) -> ModelChange:
    """Compares a project's model with the one that a version was trained from."""
    recorded = version.inputs.get("definition")
    if not recorded or not model.definition:
        if text := _compare_files(platform, version, model):
            return ModelChange(text, keeps_rows=False)
        return ModelChange(
            caveat=f"Only the model's folder, label and parameters could be compared with "
            f"{version.name}. If it imports anything else that has changed, add --train."
        )
    since = f"since {version.name} was trained"
    names = changed_fields(recorded, model.definition)
    # The applied code has only some of its project's files, so digests of folders would differ.
    code = version.inputs.get("described", {}).get(CODE_FIELD)
    is_same_code = "bundle" in version.inputs and code == model.code
    if names := [
        n
        for n in names
        if not (is_same_code and n in recorded and n in model.definition and n in STEPS)
    ]:
        keeps_rows = {"spine", "split"}.isdisjoint(names)
        return ModelChange(f"The model has changed {since}: {', '.join(names)}", keeps_rows)
    if not has_custom_steps(recorded):
        return ModelChange()
    if not is_same_code and model.digest != version.lineage.code_digest:
        return ModelChange(f"The model's files have changed {since}")
    return ModelChange(
        caveat="Data files that the model's steps read from outside its folder were not compared. "
        "If they have changed, add --train."
    )


def _compare_files(platform: MetadataStores, version: ModelVersion, model: ModelFileSummary) -> str:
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
