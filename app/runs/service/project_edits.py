"""Finds the edits in a project's files that a run would miss, because they are not applied."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from tondo.app.errors import TondoError
from tondo.app.installation.compose import Platform
from tondo.app.projects.service.applying import preview_library
from tondo.app.runs.service.model_files import find_project_dir
from tondo.features.definitions.fingerprint import input_options
from tondo.features.definitions.library import resolve
from tondo.features.definitions.output_changes import changed_outputs, service_meaning
from tondo.features.definitions.plan import ServicePlan
from tondo.features.findings import Finding
from tondo.features.system.project_folders import DEFINITIONS_FILE
from tondo.training.canvas import CanvasModel
from tondo.training.package.file_columns import join_names


@dataclass(frozen=True, slots=True)
class ProjectEdits:
    """How the files differ from the applied definitions that a model reads.

    Attributes:
        plan: The model's service as the files define it, if that differs and can be computed.
        features: The features that differ, or else the service.
        sources: The sources of the rows and labels that differ.
        problem: Why the files could not be compared.
    """

    plan: ServicePlan | None = None
    features: tuple[str, ...] = ()
    sources: tuple[str, ...] = ()
    problem: str = ""

    def warnings(self, service: str, hint: str) -> list[Finding]:
        """Returns the warning for a run that uses the applied definitions, if they differ."""
        names = [*self.features, *self.sources]
        if names:
            text = (
                f"The project's files change {join_names(names)}, but this run uses the applied "
                "definitions"
            )
        elif self.problem:
            text, hint = (
                f"This run uses the applied definitions, not the project's: {self.problem}",
                "Run: tondo plan",
            )
        else:
            return []
        return [Finding("unapplied-features", text, hint, subject=service)]


def find_project_edits(platform: Platform, model: CanvasModel, file: Path) -> ProjectEdits:
    """Compares the project of a model file with what is applied. This runs the project's code."""
    applied, folder = platform.library(), find_project_dir(file)
    if not (folder / DEFINITIONS_FILE).exists():
        return ProjectEdits()
    try:
        edited = preview_library(platform, folder)
    except TondoError as error:
        return ProjectEdits(problem=error.what)
    options = {
        s.name: input_options(s) for s in applied.sources() if s.table in model.spine.tables()
    }
    sources = tuple(
        f"source {s.name}"
        for s in edited.sources()
        if s.name in options and input_options(s) != options[s.name]
    )
    try:
        old = resolve(applied, model.service)
        edited.service(model.service)
    except TondoError:  # it is not applied, belongs to another project, or the run will fail
        return ProjectEdits(sources=sources)
    whole = (f"service {model.service}",)
    try:
        new = resolve(edited, model.service)
    except TondoError:  # a table has yet to be loaded or derived
        return ProjectEdits(None, whole, sources)
    columns = changed_outputs(old, new) | changed_outputs(new, old)
    refs = tuple(dict.fromkeys(o.ref for o in (*new.outputs, *old.outputs) if o.column in columns))
    if not refs and service_meaning(applied, model.service) == service_meaning(
        edited, model.service
    ):
        return ProjectEdits(sources=sources)
    return ProjectEdits(new, refs or whole, sources)
