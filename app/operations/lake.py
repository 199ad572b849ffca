"""The lake's tables, and the training sets made of them."""

from __future__ import annotations

from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.roles import Identity, Role
from tondo.app.control.names import TABLE
from tondo.app.operations.data import Definitions, library_for
from tondo.app.operations.declaring import Advance, operation
from tondo.app.operations.permissions import Data, of_caller
from tondo.app.platform.compose import Platform
from tondo.app.store import lake, retrieval
from tondo.app.store.published_tables import PublishedTables


class Maintenance(BaseModel):
    """Which table to maintain, by default all."""

    model_config = ConfigDict(extra="forbid")

    table: str | None = None
    dry_run: Annotated[bool, Field(alias="dryRun", description="Only show the changes.")] = False
    definitions: Definitions = []


@operation("GET", "/tables", Role.VIEWER)
def list_tables(platform: Platform) -> list[Data]:
    """The tables of the lake, with their sizes and snapshots."""
    return lake.tables(platform)


@operation("GET", "/tables/{table}/history", Role.VIEWER)
def table_history(platform: Platform, who: Identity, table: str) -> list[Data]:
    """The snapshots of a table, the newest first."""
    return lake.history(platform, of_caller(platform, who).called(TABLE, table))


@operation("POST", "/tables/maintenance", Role.OPERATOR, noted="Table")
def maintain(
    platform: Platform, who: Identity, request: Maintenance, advance: Advance
) -> list[Data]:
    """Merges small files and expires old snapshots, as a running platform does automatically."""
    library = library_for(platform, who, request.definitions)
    return lake.maintain(platform, library, request.table, request.dry_run, advance)


@operation("POST", "/tables/publication", Role.OPERATOR, noted="Table")
def publish(platform: Platform, advance: Advance) -> list[Data]:
    """Updates the tables in the company's catalog."""
    advance("publish", 0, 0)
    return PublishedTables(platform).update()


@operation("GET", "/sets", Role.VIEWER)
def list_sets(platform: Platform) -> list[Data]:
    """The training sets, the newest first."""
    return retrieval.list_sets(platform)


@operation("GET", "/sets/{id}", Role.VIEWER)
def show_set(platform: Platform, id: str) -> Data:
    """What a training set was made from, and where it is; the first characters of its id do."""
    return retrieval.set_data(retrieval.find_set(platform, id))
