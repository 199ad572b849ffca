"""Finds how the files that a run loads differ from what is applied."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from tondo.app.catalog.model_differences import format_definition_changes
from tondo.app.errors import Conflict, TondoError
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs.service.model_files import find_family, find_project_dir
from tondo.app.projects.apply import preview_library
from tondo.app.projects.user_code import is_stored_code
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.fingerprint import input_options
from tondo.features.definitions.library import resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.user_code import code_digests
from tondo.features.findings import Finding
from tondo.features.lineage.output_changes import changed_outputs, service_meaning
from tondo.features.system.project_folders import DEFINITIONS_FILE
from tondo.features.user_code.locations import captured_bundle
from tondo.training.canvas import CanvasModel
from tondo.training.package.file_columns import join_names
from tondo.training.provenance import CodeState

_MAX_CHANGES = 5


@dataclass(frozen=True, slots=True)
class ProjectEdits:
    """How the files differ from the applied definitions that a model reads.

    Attributes:
        plan: The model's service as the files define it, if that differs and can be computed.
        features: The features that differ, or else the service.
        sources: The sources of the rows and labels that differ.
        model: The model's own fields and files that differ. A run does use these edits.
        problem: Why the files could not be compared.
    """

    plan: ServicePlan | None = None
    features: tuple[str, ...] = ()
    sources: tuple[str, ...] = ()
    problem: str = ""
    model: tuple[str, ...] = ()

    def warnings(self, service: str, hint: str, *, are_tested: bool) -> list[Finding]:
        """Returns the findings for a run whose files differ from what is applied.

        If the run was asked to test the files, edits that it cannot use are a proof.
        """
        warnings = self._feature_warnings(service, hint)
        warnings = warnings if are_tested else [each.as_warning() for each in warnings]
        if self.model:
            text = f"This run trains edits to the model that are not applied: {_list(self.model)}"
            advice = "Schedules and rules train the applied model. To change it, run: tondo apply"
            warnings.append(Finding("unapplied-features", text, advice, subject=service))
        return warnings

    def _feature_warnings(self, service: str, hint: str) -> list[Finding]:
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
        return [Finding("unapplied-features", text, hint, subject=service, severity="error")]


def check_applied_definition(platform: MetadataStores, family: str, code: CodeState) -> None:
    """Raises Conflict unless code that stands for the applied model defines it here, too."""
    spec = _family_spec(platform, family)
    stored_digest = spec.get("code", {}).get("digest", "")
    # With other stored code, the family was applied again after this run began.
    if code.bundle != stored_digest or not (changes := _model_edits(spec, code)):
        return
    raise Conflict(
        f"the code of {family} does not define the applied model: {_list(changes)}",
        "The definition depends on the machine, for example on an environment variable. Write the "
        "values into the project's files, and run: tondo apply"
        if stored_digest
        else "Run tondo apply with the permission to upload code.",
    )


def find_project_edits(
    platform: MetadataAndLake, model: CanvasModel, file: Path, code: CodeState | None = None
) -> ProjectEdits:
    """Compares the project of a model file with what is applied. This runs the project's code."""
    if is_stored_code(file):  # its copy of the features is there only to be imported
        return ProjectEdits()
    changes = _model_edits(_family_spec(platform, model.family), code) if code else ()
    return replace(_feature_edits(platform, model, file), model=changes)


def _family_spec(platform: MetadataStores, family: str) -> Mapping[str, Any]:
    return resource.spec if (resource := find_family(platform, family)) else {}


def _model_edits(spec: Mapping[str, Any], code: CodeState) -> tuple[str, ...]:
    if "definition" not in spec or not code.described:
        return ()
    return tuple(format_definition_changes(spec["definition"], code.described))


def _list(changes: Sequence[str]) -> str:
    omitted = len(changes[_MAX_CHANGES:])
    return "; ".join(changes[:_MAX_CHANGES]) + (f"; and {omitted:,} more" if omitted else "")


def _feature_edits(platform: MetadataAndLake, model: CanvasModel, file: Path) -> ProjectEdits:
    applied, folder = platform.library(), find_project_dir(file)
    if not (folder / DEFINITIONS_FILE).exists():
        return ProjectEdits()
    # An upload lacks large and Git-ignored files, and runs with this machine's libraries.
    is_upload = folder.resolve().is_relative_to(platform.home.training.resolve())
    try:
        edited = preview_library(platform, folder, with_dependencies=True)
    except TondoError as error:
        return ProjectEdits() if is_upload else ProjectEdits(problem=error.what)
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
    has_other_functions = is_upload and code_digests(new) != code_digests(old)
    if has_other_functions:
        new = _with_applied_functions(platform, new, old)
    columns = changed_outputs(old, new) | changed_outputs(new, old)
    refs = tuple(dict.fromkeys(o.ref for o in (*new.outputs, *old.outputs) if o.column in columns))
    if not refs and (
        has_other_functions
        or service_meaning(applied, model.service) == service_meaning(edited, model.service)
    ):
        return ProjectEdits(sources=sources)
    return ProjectEdits(new, refs or whole, sources)


def _with_applied_functions(
    platform: MetadataStores, new: ServicePlan, old: ServicePlan
) -> ServicePlan:
    """Replaces each function of a plan by the applied one that has the same source code."""
    text = json.dumps(to_data(new))
    listings = [*filter(None, map(platform.code_store().listing, sorted(code_digests(old))))]
    for bundle in filter(None, map(captured_bundle, code_digests(new) - code_digests(old))):
        for applied in listings:
            if all(
                bundle.manifest[key] == applied.manifest[key] for key in ("entry", "load", "code")
            ):
                text = text.replace(bundle.digest, applied.digest)
    plan: ServicePlan = from_data(json.loads(text))
    return plan
