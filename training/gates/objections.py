"""Finds what holds a version whatever its metrics: leaks, broken callers and a project's errors."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tondo.features.definitions.plan import ServicePlan, select_outputs
from tondo.features.findings import Finding
from tondo.features.findings.severities import with_severities
from tondo.training.checks.request_changes import list_request_remarks, request_remarks
from tondo.training.checks.tensor_layout import layout_remarks
from tondo.training.package.answer import Answer
from tondo.training.package.candidates.plan import CandidatePlan
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.manifest import Manifest

RELATIVE_CODES = ("request-change", "tensor-layout", "champion-declined")
"""Findings that say nothing about a version once it replaces another predecessor."""


@dataclass(frozen=True, slots=True, eq=False)
class Interface:
    """What a version's callers send and get. Custom classes and language models have no tensor."""

    plan: ServicePlan
    candidates: CandidatePlan | None = None
    columns: Sequence[MatrixColumn] | None = None
    answer: Answer | None = None

    @classmethod
    def of(cls, manifest: Manifest, candidates: CandidatePlan | None = None) -> Interface:
        """Returns a package's interface. ``candidates`` are those that it has yet to get."""
        columns = None if manifest.framework == "python" else manifest.columns
        return cls(manifest.plan, candidates or manifest.candidates, columns, manifest.answer)


@dataclass(frozen=True, slots=True, eq=False)
class Objections:
    """Decides which findings hold a version.

    Attributes:
        project: The project's spec, which can acknowledge findings or make them errors.
        tensor_use: How clients call the predecessor under /v2: "", ``named`` or ``positional``.
    """

    project: Mapping[str, Any] = field(default_factory=dict)
    tensor_use: str = ""

    def interface_changes(self, old: Interface, new: Interface) -> Iterator[Finding]:
        """Yields the changes that would refuse or mislead the callers of ``old``."""
        if old.candidates:
            yield from list_request_remarks(old.candidates, new.candidates)
        else:
            yield from request_remarks(old.plan, new.plan)
        if old.columns is not None and new.columns is not None:
            yield from layout_remarks(old.columns, new.columns, self.tensor_use)

    def reason(self, proofs: Iterable[Finding], suspicions: Iterable[Finding]) -> str:
        """Returns the first proof that is not acknowledged, or else the first error, or ""."""
        for finding in with_severities(proofs, self.project):
            if finding.severity != "acknowledged":
                return f"{finding.message.removesuffix('.')} ({finding.code})"
        for finding in with_severities(suspicions, self.project):
            if finding.severity == "error":
                name = f"{finding.code}:{finding.subject}".removesuffix(":")
                return f"the project treats its finding {name} as an error"
        return ""


def leaks_into(manifest: Manifest, leaks: Iterable[Finding]) -> list[Finding]:
    """Returns those of a service's proven leaks that reach a model's inputs."""
    used = {name for column in manifest.columns for name in column.expr.names()}
    plan = select_outputs(manifest.plan, used)
    names = {
        f"{view.view.name}:{name}"
        for view in plan.views
        for name in (*view.aggregations, *view.request_aggregations)
    }
    return [each for each in leaks if each.subject in names]
