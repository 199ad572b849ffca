"""``tondo features derive`` and ``tondo features repair``."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client
from tondo.app.errors import TondoError
from tondo.app.installation import entry_point
from tondo.app.row_values import redact_all_values
from tondo.app.terminal.output import Output, OutputOption, print_note, show_result
from tondo.app.terminal.text import format_count
from tondo.features.findings.reporting import report_findings
from tondo.features.findings.results import read_findings

if TYPE_CHECKING:
    from tondo.app.data.derived.results import DerivedTable, DeriveResult


@with_options("derive")
def derive(
    source: Annotated[list[str], typer.Argument(help="The derived sources to compute.")],
    output: OutputOption = Output.table,
    json: Annotated[bool, typer.Option("--json", help="Alias for -o json.")] = False,
    **options: Any,
) -> None:
    """Compute derived tables from their inputs.

    Derived inputs are brought up to date first; --full and --skip-check do not apply to them. A
    table whose rows depend on data from their future is not published.

    With several sources, the JSON output is a list, and one that fails does not stop the others.
    """
    results, failed_names = [], []
    for name in dict.fromkeys(source):
        try:
            results.append(current_client().derive(name, **options))
        except TondoError as error:
            if entry_point.is_background:  # erasure does not reach job logs, statuses and alerts
                raise type(error)(_without_rows(error.what)) from None
            if len(source) == 1:
                raise
            print_note(f"{name} failed: {error}")
            failed_names.append(name)
    tables = _distinct_tables(results)
    data = results[0] if len(source) == 1 else results
    show_result(
        data, Output.json if json else output, lambda: "\n".join(map(_format_table, tables))
    )
    for table in tables:
        report_findings(read_findings(table))
        if views := " ".join(table["toMaterialize"]):
            print_note(f"the new rows are not online yet. Run: tondo features materialize {views}")
    if failed_names:
        raise TondoError(
            f"could not derive {', '.join(failed_names)}",
            "Fix the errors above, then derive those sources again.",
        )


def repair(output: OutputOption = Output.table) -> None:
    """Reload the online views that are lost or out of step.

    That can follow a restore, an undo or a failover. A running platform does this by itself.
    """
    try:
        result = current_client().repair()
    except TondoError as error:
        if entry_point.is_background:  # erasure does not reach job logs and alerts
            raise type(error)(_without_rows(error.what)) from None
        raise
    rows = [f"{each['view']} was loaded again: {each['reason']}" for each in result]
    show_result(result, output, lambda: "\n".join(rows) or "nothing needs repair")


def _without_rows(message: str) -> str:
    first_line = message.partition("\n")[0]
    is_leak = "\n  row: " in message  # then the first line quotes only the names of columns
    return first_line if is_leak else redact_all_values(first_line)


def _distinct_tables(results: Collection[DeriveResult]) -> list[DerivedTable]:
    """Lists each table once, although several sources may have it as an input."""
    tables: dict[str, DerivedTable] = {}
    for table in (
        each
        for result in results
        for each in (*result["upstream"], *result.get("kept", ()), result)
    ):
        if table["table"] not in tables or table["mode"] != "unchanged":
            tables[table["table"]] = table
    return list(tables.values())


def _format_table(table: DerivedTable) -> str:
    rows = format_count(table["rows"], "row")
    if table["mode"] == "unchanged":
        return f"{table['table']} is up to date: {rows}"
    work = "computed in full"
    if table["days"] is not None:
        work = (
            f"recomputed {format_count(table['days'], 'day')}, replacing "
            f"{format_count(table['removedRows'], 'row')} with {table['addedRows']:,}"
        )
    return f"{table['table']} has {rows}: {work} ({table['reason']})\n  {table['checkSummary']}"
