"""The Python API for planning and applying projects."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from tondo.app.client.arguments import project_paths
from tondo.app.client.calls import Calls
from tondo.app.client.display import as_result
from tondo.features.system.lazy import lazy_module

if TYPE_CHECKING:
    from tondo.app.catalog.results import (
        ChangeSet,
    )
    from tondo.app.projects import operations
    from tondo.app.projects.results import ProjectDiff, UndoResult
else:
    operations = lazy_module("tondo.app.projects.operations")


Changes = TypeVar("Changes", "ChangeSet", "ProjectDiff")


@dataclass(frozen=True, slots=True)
class PendingChange:
    """A plan that can be shown before it is applied."""

    planned: ChangeSet
    _apply: Callable[[int, str], ChangeSet]

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to change."""
        return all(change["action"] == "unchanged" for change in self.planned["changes"])

    def apply(self, planned_at: int | None = None, reason: str = "") -> ChangeSet:
        """Applies the plan.

        Raises Conflict if others changed the same resources since it was made, or since the earlier
        plan with the position ``planned_at``.
        """
        position = self.planned["position"]
        return self._apply(position if planned_at is None else min(position, planned_at), reason)


class ProjectMethods(Calls):
    """The methods of ``Store`` and ``Remote`` for planning and applying projects."""

    def plan(self, *paths: str | Path) -> ChangeSet:
        """What applying project directories or files would change."""
        wanted, warnings = self._wanted(paths)
        return as_result(_with_warnings(self._do(operations.plan, wanted=wanted), warnings))

    def diff(self, *paths: str | Path) -> ProjectDiff:
        """What applying them would change, field by field."""
        wanted, warnings = self._wanted(paths)
        return as_result(_with_warnings(self._do(operations.diff, wanted=wanted), warnings))

    def apply(self, *paths: str | Path, reason: str = "") -> ChangeSet:
        """Applies definitions and resources from project directories or files."""
        change = self.change(*paths)
        return as_result(change.planned if change.is_empty else change.apply(reason=reason))

    def change(self, *paths: str | Path) -> PendingChange:
        """Plans to apply project directories or files; the result's ``apply()`` does so."""
        folders = " ".join(path.resolve().name for path in project_paths(paths))
        with self._audit_failure("Platform", "resources", "apply", folders):
            wanted, warnings = self._wanted(paths)
            planned = self._do(operations.plan, wanted=wanted)

        def apply(position: int, reason: str) -> ChangeSet:
            request = {**wanted, "plannedAt": position, "reason": reason}
            return _with_warnings(self._do(operations.apply, wanted=request), warnings)

        return PendingChange(_with_warnings(planned, warnings), apply)

    def undo(
        self,
        kind: str,
        name: str,
        to: int | None = None,
        reason: str = "",
        *,
        dry_run: bool = False,
    ) -> UndoResult:
        """Brings back the spec of generation ``to``, by default the one before the current.

        With ``dry_run``, it only shows what would change.
        """
        request = {"to": to, "reason": reason, "dryRun": dry_run}
        return as_result(self._do(operations.undo, kind=kind, name=name, request=request))

    def _wanted(self, paths: Sequence[str | Path]) -> tuple[dict[str, Any], list[str]]:
        """The request for the resources at some paths, and warnings that only the files reveal."""
        resources, whole, warnings = self._load(paths)
        return {"resources": self._encode(resources), "whole": whole}, warnings


def _with_warnings(changes: Changes, warnings: Sequence[str]) -> Changes:
    return {**changes, "warnings": list(dict.fromkeys([*changes["warnings"], *warnings]))}
