"""The operation that computes a derived table."""

from __future__ import annotations

from pydantic import BaseModel, ConfigDict

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.data_rights import project_identity
from tondo.app.derived.results import DeriveResult, RepairedView
from tondo.app.derived.service.deriving import derive_with_upstream
from tondo.app.derived.service.repairing import repair_views
from tondo.app.derived.service.table_run import source_project
from tondo.app.installation import entry_point
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import operation
from tondo.features.system.progress import ProgressCallback


class DeriveRequest(BaseModel):
    """A request to derive a table. Neither option applies to its inputs.

    ``full`` recomputes every row. ``skip_check`` publishes the rows without the leak check.
    """

    model_config = ConfigDict(extra="forbid")

    full: bool = False
    skip_check: bool = False


@operation("POST", "/sources/{source}/derivation", Role.DEVELOPER, noted="Source")
def derive(
    platform: Platform,
    who: Identity,
    source: str,
    request: DeriveRequest,
    advance: ProgressCallback,
) -> DeriveResult:
    """Brings a derived table up to date, after any derived tables that it reads."""
    if entry_point.is_background:  # a schedule, which is always in its source's project
        who = project_identity(source_project(platform, source))
    return derive_with_upstream(
        platform, who, source, advance, full=request.full, skip_check=request.skip_check
    )


@operation("POST", "/repairs", Role.OPERATOR)
def repair(platform: Platform, who: Identity, advance: ProgressCallback) -> list[RepairedView]:
    """Loads the online views again that a restore, an undo or a loss of data has left wrong."""
    return repair_views(platform, who, advance)
