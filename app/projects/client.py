"""The Python API for planning and applying projects."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from tondo.app.client.arguments import project_paths
from tondo.app.client.calls import OperationClient
from tondo.app.client.display import as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.features.findings import Finding
from tondo.features.findings.reporting import raise_errors
from tondo.features.findings.results import read_findings, set_findings
from tondo.features.findings.severities import with_local_severities

if TYPE_CHECKING:
    from tondo.app.catalog.results import (
        ChangeSet,
    )
    from tondo.app.projects import operations
    from tondo.app.projects.results import ProjectDiff, UndoResult
else:
    operations = lazy_operations("tondo.app.projects.operations")


Changes = TypeVar("Changes", "ChangeSet", "ProjectDiff")


@dataclass(frozen=True, slots=True)
class PendingChange:
    """A planned change that can be reviewed before it is applied."""

    planned: ChangeSet
    _apply: Callable[[int, str], ChangeSet]

    @property
    def is_empty(self) -> bool:
        """Whether the plan contains no changes."""
        return all(change["action"] == "unchanged" for change in self.planned["changes"])

    def apply(self, planned_at: int | None = None, reason: str = "") -> ChangeSet:
        """Applies the plan. Raises Conflict if the same resources changed since planning.

        Args:
            planned_at: The position of an earlier plan, to detect conflicts since that plan.
            reason: The reason to record with the change.
        """
        raise_errors(read_findings(self.planned), "nothing was applied, because")
        position = self.planned["position"]
        return self._apply(position if planned_at is None else min(position, planned_at), reason)


class ProjectMethods(OperationClient):
    """Plan, apply and undo methods shared by ``Store`` and ``Remote``."""

    def plan(self, *paths: str | Path) -> ChangeSet:
        """Returns the changes that applying these project directories or files would make."""
        body, warnings = self._build_apply_request(paths)
        return as_result(
            _with_warnings(self._run_operation(operations.plan, wanted=body), warnings, paths)
        )

    def diff(self, *paths: str | Path) -> ProjectDiff:
        """Compares project directories or files with the applied resources, field by field."""
        body, warnings = self._build_apply_request(paths)
        return as_result(
            _with_warnings(self._run_operation(operations.diff, wanted=body), warnings, paths)
        )

    def apply(self, *paths: str | Path, reason: str = "") -> ChangeSet:
        """Applies definitions and resources, and returns the changes.

        Args:
            *paths: Project directories, or their Python or YAML files.
            reason: The reason to record with the change.
        """
        change = self.change(*paths)
        return as_result(change.planned if change.is_empty else change.apply(reason=reason))

    def change(self, *paths: str | Path) -> PendingChange:
        """Plans changes from project directories or files. Call ``apply()`` on the result."""
        folder_names = " ".join(path.resolve().name for path in project_paths(paths))
        with self._audit_failure("Platform", "resources", "apply", folder_names):
            body, warnings = self._build_apply_request(paths)
            change_set = self._run_operation(operations.plan, wanted=body)

        def apply(position: int, reason: str) -> ChangeSet:
            request = {**body, "plannedAt": position, "reason": reason}
            return _with_warnings(
                self._run_operation(operations.apply, wanted=request), warnings, paths
            )

        return PendingChange(_with_warnings(change_set, warnings, paths), apply)

    def undo(
        self,
        kind: str,
        name: str,
        to: int | None = None,
        reason: str = "",
        *,
        dry_run: bool = False,
    ) -> UndoResult:
        """Restores an earlier spec of a resource as a new generation.

        Args:
            kind: The resource kind, such as ``"Deployment"``.
            name: The resource name.
            to: The generation to restore. Defaults to the previous generation.
            reason: The reason to record with the change.
            dry_run: Return the changes without applying them.
        """
        request = {"to": to, "reason": reason, "dryRun": dry_run}
        return as_result(
            self._run_operation(operations.undo, kind=kind, name=name, request=request)
        )

    def _build_apply_request(
        self, paths: Sequence[str | Path]
    ) -> tuple[dict[str, Any], list[Finding]]:
        """Loads ``paths`` and returns the request body and any warnings about the files."""
        resources, full_projects, warnings = self._load(paths)
        return {"resources": self._encode_resources(resources), "whole": full_projects}, warnings


def _with_warnings(
    changes: Changes, warnings: Sequence[Finding], paths: Sequence[str | Path]
) -> Changes:
    """Adds the warnings about the files. Severities come from the files too, applied or not."""
    findings = [*read_findings(changes), *warnings]
    for path in project_paths(paths):
        findings = with_local_severities(findings, path)
    return set_findings(changes, findings)
