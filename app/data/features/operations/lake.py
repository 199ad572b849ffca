"""Operations on the lake's tables."""

from __future__ import annotations

from contextlib import suppress
from typing import Annotated

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.namespaces import TABLE
from tondo.app.data.features.results.lake import (
    ListedTable,
    MaintainedTable,
    PublishedTable,
    TableSnapshot,
)
from tondo.app.data.features.service import lake
from tondo.app.data.features.service.caller_features import build_caller_library
from tondo.app.data.features.service.published_tables import ExternalCatalogSync
from tondo.app.data.features.service.visibility import table_filter
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.table_owners import resolve_batch_table
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import (
    Request,
    Table,
    doc,
)
from tondo.app.operations.permissions import scope_to_caller
from tondo.app.operations.requests import DefinitionsField
from tondo.app.operations.route import ESCAPED_SLASH
from tondo.features.system.progress import ProgressCallback


class Maintenance(Request):
    """A request to maintain the lake."""

    table: Annotated[Table | None, doc("The table to maintain. Default: all tables.")] = None
    dry_run: Annotated[bool, doc("Show the changes without applying them.")] = False
    definitions: DefinitionsField = []


@operation("GET", "/tables", Role.VIEWER, Scope.CHOSEN, python="tables()")
def list_tables(platform: Platform, who: Identity) -> list[ListedTable]:
    """Lists the tables in the caller's projects, with their sizes and snapshot counts."""
    is_visible = table_filter(platform, who)
    return [row for row in lake.list_tables(platform) if is_visible(row["table"])]


@operation(
    "GET", "/tables/{table}/history", Role.VIEWER, Scope.CHOSEN, python="table_history(table)"
)
def table_history(platform: Platform, who: Identity, table: Table) -> list[TableSnapshot]:
    """Lists a table's snapshots, newest first."""
    caller_platform, table = scope_to_caller(platform, who), table.replace(ESCAPED_SLASH, "/")
    table = resolve_batch_table(platform, caller_platform.project, table) or table
    if who.may(Role.VIEWER, ALL_PROJECTS):
        return lake.table_history(platform, caller_platform.resolve_name(TABLE, table))
    with suppress(BadInput, NotFound):  # their messages can name other projects' tables
        name = caller_platform.resolve_name(TABLE, table)
        if table_filter(platform, who)(name):
            return lake.table_history(platform, name)
    raise NotFound(f"table {table!r} not found", "List the tables: tondo lake list")


@operation(
    "POST",
    "/tables/maintenance",
    Role.OPERATOR,
    noted="Table",
    python="maintain(table, *, project=definitions)",
)
def maintain(
    platform: Platform, who: Identity, request: Maintenance, advance: ProgressCallback
) -> list[MaintainedTable]:
    """Compacts small files and expires old snapshots. Also runs automatically."""
    library = build_caller_library(platform, who, request.definitions)
    table = request.table and scope_to_caller(platform, who).resolve_name(TABLE, request.table)
    return lake.maintain(platform, library, table, request.dry_run, advance)


@operation("POST", "/tables/publication", Role.OPERATOR, noted="Table", python="publish()")
def publish(platform: Platform, advance: ProgressCallback) -> list[PublishedTable]:
    """Publishes the lake's tables to the external catalog. ``problem`` says why one failed."""
    advance("publish", 0, 0)
    return ExternalCatalogSync(platform).update()
