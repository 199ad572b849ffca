"""Gathers what a run needs to judge a version, and what later promotions need from the run."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from tondo.app.catalog.version_checks import (
    VersionCheck,
    applied_definition,
    criteria_digest,
    rows_digest,
    without_texts,
)
from tondo.app.installation.home import Home
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs.service.promoting import open_gatekeeper
from tondo.app.models.runs.service.request import RunRequest
from tondo.features.findings import Finding
from tondo.features.values.project_file import read_project_section
from tondo.training.canvas import CanvasModel
from tondo.training.gallery import ModelVersion
from tondo.training.gates.import_leakage import IMPORTED_KEY
from tondo.training.gates.learned_rows import SeenRows, load_seen_rows
from tondo.training.gates.objections import Objections
from tondo.training.gates.promotion import Hold, Promote
from tondo.training.provenance import CodeState
from tondo.training.run import Evidence


def seen_rows_of(
    home: Home, model: CanvasModel, code: CodeState, version: ModelVersion
) -> SeenRows | None:
    """Returns the rows that a version has learned, or None if they include no test row."""
    lineage = version.lineage
    is_from_export = lineage.origin and IMPORTED_KEY not in lineage.parameters
    # A random split assigns an entity by its hash, so all installations hold out the same.
    if is_from_export and model.split.columns and has_same_split(code, version):
        inherited = version.inputs.get("inherited")
        return SeenRows(inherited=inherited, has_own_rows=False) if inherited else None
    return load_seen_rows(version, home.training_sets)


def has_same_split(code: CodeState, version: ModelVersion) -> bool:
    """Whether a version's file declared the split that the code does."""
    split = version.inputs.get("definition", {}).get("split")
    return bool(split) and split == code.definition.get("split")


def run_objections(platform: MetadataStores, family: str, file: Path) -> Objections:
    """Also has the errors of the project's file, or a command would fail after it has promoted."""
    with open_gatekeeper(platform) as keeper:
        objections = keeper.objections(family)
    applied = objections.project.get("findings") or {}
    edited = read_project_section("spec", file.parent).get("findings")
    if not (isinstance(edited, dict) and isinstance(edited.get("error"), list)):
        return objections
    setting = {
        name: [*applied.get(name, ()), *(edited.get(name) or ())]
        for name in ("acknowledge", "error")
    }
    return replace(objections, project={"findings": setting})


def build_check(
    platform: MetadataStores,
    request: RunRequest,
    family: str,
    code: CodeState,
    against: ModelVersion | None,
    evidence: Evidence,
    findings: Sequence[Finding],
) -> VersionCheck:
    """Returns what a run's status keeps of its evidence."""
    criteria, alone, gates = criteria_digest(code.described), evidence.alone, evidence.gates
    with platform.catalog() as catalog:
        is_applied = criteria_digest(applied_definition(catalog, family)) == criteria
    return VersionCheck(
        against=against.version if against else None,
        criteria=criteria,
        is_applied=is_applied,
        rows=rows_digest(code.described, request.settings.get("test_until", request.as_of)),
        problem_alone=alone.why if isinstance(alone, Hold) else "",
        problem=gates.why if isinstance(gates, Hold) else "",
        why=gates.why if isinstance(gates, Promote) else "",
        defect=evidence.defect,
        leaks=[each.data() for each in evidence.leaks],
        findings=without_texts(findings),
    )
