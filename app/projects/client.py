"""The Python API for planning and applying projects."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from tondo.app.client.calls import Calls, with_warnings
from tondo.app.client.results import Result
from tondo.features.system.lazy import lazy_module

if TYPE_CHECKING:
    from tondo.app.projects import operations
else:
    operations = lazy_module("tondo.app.projects.operations")


class ProjectMethods(Calls):
    """The methods of ``Store`` and ``Remote`` for planning and applying projects."""

    def plan(self, *paths: str | Path) -> Result:
        """What applying project directories or files would change."""
        wanted, warnings = self._load_with_warnings(paths)
        return Result(with_warnings(self._do(operations.plan, wanted=wanted), warnings))

    def diff(self, *paths: str | Path) -> Result:
        """What applying them would change, field by field."""
        wanted, warnings = self._load_with_warnings(paths)
        return Result(with_warnings(self._do(operations.diff, wanted=wanted), warnings))

    def undo(
        self,
        kind: str,
        name: str,
        to: int | None = None,
        reason: str = "",
        *,
        dry_run: bool = False,
    ) -> Result:
        """Brings back the spec of generation ``to``, by default the one before the current.

        With ``dry_run``, it only shows what would change.
        """
        request = {"to": to, "reason": reason, "dryRun": dry_run}
        return Result(self._do(operations.undo, kind=kind, name=name, request=request))
