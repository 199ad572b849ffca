"""The ``tondo lake`` commands, which inspect and maintain tables."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client
from tondo.app.terminal.output import Columns, Output, OutputOption, print_note, show_list
from tondo.app.terminal.text import format_short_time

if TYPE_CHECKING:
    from tondo.app.data.features.results.lake import (
        ListedTable,
        MaintainedTable,
        PublishedTable,
        TableSnapshot,
    )

app = typer.Typer(help="Inspect and maintain the lake's tables.", no_args_is_help=True)


@app.command("list")
def list_tables(output: OutputOption = Output.table) -> None:
    """List the tables with their sizes and snapshots."""
    columns: Columns[ListedTable] = {
        "TABLE": lambda row: row["table"],
        "ROWS": lambda row: f"{row['rows']:,}",
        "BYTES": lambda row: f"{row['bytes']:,}",
        "FILES": lambda row: row["files"],
        "SNAPSHOTS": lambda row: row["snapshots"],
        "TAGS": lambda row: row["tags"],
        "CHANGED": lambda row: format_short_time(row["changedAt"]),
    }
    show_list(current_client().tables(), columns, output, none="The lake is empty.")


@app.command()
def history(
    table: Annotated[str, typer.Argument(help="A table, such as lake.landings.")],
    output: OutputOption = Output.table,
) -> None:
    """List the snapshots of a table, newest first."""
    columns: Columns[TableSnapshot] = {
        "SNAPSHOT": lambda row: row["snapshot"],
        "AT": lambda row: format_short_time(row["at"]),
        "KIND": lambda row: row["kind"],
        "ROWS": lambda row: f"{row['rows']:,}",
        "FILES": lambda row: row["files"],
        "TAGS": lambda row: row["tags"],
    }
    snapshots = current_client().table_history(table)
    show_list(snapshots, columns, output, none="The table has no snapshots.")


@app.command()
def publish(output: OutputOption = Output.table) -> None:
    """Publish the tables to an external catalog for Spark, Trino and other engines.

    The lake.catalog setting selects the catalog. A running platform publishes every minute.
    """
    columns: Columns[PublishedTable] = {
        "TABLE": lambda row: row["table"],
        "IN THE CATALOG": lambda row: row["name"],
        "PROBLEM": lambda row: row["problem"] or "-",
    }
    tables = current_client().publish()
    show_list(tables, columns, output, none="The catalog is up to date.")
    failed_tables = [row for row in tables if row["problem"]]
    if failed_tables:
        print_note(f"Hint: {failed_tables[0]['hint']}")
        raise typer.Exit(1)


@app.command()
@with_options("maintain")
def maintain(
    table: Annotated[
        str | None, typer.Argument(help="The table to maintain. Default: all tables.")
    ] = None,
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Compact small files and expire old snapshots.

    Tags the last snapshot of each day, and deletes rows that are older than the source's keep=. A
    running platform does this automatically (setting lake.maintain_s).
    """
    results = current_client().maintain(table, **options)
    columns: Columns[MaintainedTable] = {
        "TABLE": lambda row: row["table"],
        "ROWS REMOVED": lambda row: row.get("rows"),
        "FILES MERGED": lambda row: row.get("compacted"),
        "TAGGED": lambda row: row["tagged"],
        "SNAPSHOTS EXPIRED": lambda row: row["snapshots"],
        "BYTES FREED": lambda row: row.get("bytes"),
        "POSTPONED": lambda row: row.get("busy") or "-",
    }
    show_list(results, columns, output, none="The lake is empty.")
