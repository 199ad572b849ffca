"""The operation that computes a derived table."""

from __future__ import annotations

from typing import Annotated

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.data_rights import project_identity
from tondo.app.data.derived.results import DeriveResult, RepairedView
from tondo.app.data.derived.service.deriving import derive_with_upstream
from tondo.app.data.derived.service.repairing import repair_views
from tondo.app.data.derived.service.table_run import source_project
from tondo.app.installation import entry_point
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import operation
from tondo.app.operations.fields import (
    Request,
    SourceToApply,
    doc,
)
from tondo.features.system.progress import ProgressCallback


class DeriveRequest(Request):
    """A request to derive a table. Neither option applies to its inputs."""

    full: Annotated[bool, doc("Recompute every row, not just the affected days.")] = False
    skip_check: Annotated[
        bool,
        doc(
            "Publish without the leak check. This is audited, and joins warn about it.",
            alias="skip_check",
        ),
    ] = False


@operation(
    "POST", "/sources/{source}/derivation", Role.DEVELOPER, noted="Source", python="derive(source)"
)
def derive(
    platform: Platform,
    who: Identity,
    source: SourceToApply,
    request: DeriveRequest,
    advance: ProgressCallback,
) -> DeriveResult:
    """Brings a derived table up to date, after any derived tables that it reads.

    It publishes nothing, and fails, if the rows depend on data from their future.
    """
    if entry_point.is_background:  # a schedule, which is always in its source's project
        who = project_identity(source_project(platform, source))
    return derive_with_upstream(
        platform, who, source, advance, full=request.full, skip_check=request.skip_check
    )


@operation("POST", "/repairs", Role.OPERATOR, python="repair()")
def repair(platform: Platform, who: Identity, advance: ProgressCallback) -> list[RepairedView]:
    """Loads the online views again that a restore, an undo or a loss of data has left wrong.

    A running platform does this by itself.
    """
    return repair_views(platform, who, advance)
