"""``tondo features join`` and ``tondo sets``: point-in-time joins and training sets."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client, parse_pairs
from tondo.app.errors import Usage
from tondo.app.terminal.output import (
    Columns,
    Output,
    OutputOption,
    show_list,
    show_result,
)
from tondo.app.terminal.text import format_count, format_yaml

if TYPE_CHECKING:
    from tondo.app.data.features.results.joins import JoinSummary, TrainingSetRecord

sets_app = typer.Typer(help="Create, inspect and rebuild training sets.", no_args_is_help=True)

FeaturesOption = Annotated[
    str, typer.Option(metavar="REFS", help="A feature service, or view:feature,view:*,…")
]
SpineOption = Annotated[
    Path | None, typer.Option(help="A file of rows to join, with entity keys and a time column.")
]


def register(features: typer.Typer) -> None:
    """Adds the ``join`` command to ``tondo features``."""
    features.command()(join)


@with_options("write_join")
def join(
    features: FeaturesOption,
    out: Annotated[Path, typer.Option(help="The file to write: .parquet, .csv or .arrow.")],
    spine: SpineOption = None,
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Add point-in-time correct feature values to rows."""
    result = current_client().write_join(spine, features, out, **options)
    show_result(result, output, lambda: _format_join_summary(result))


@sets_app.command()
@with_options("create_training_set", without=("as_of",))
def create(
    features: FeaturesOption,
    spine: SpineOption = None,
    split: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME=FROM..UNTIL", help="Add a time-based split. FROM and UNTIL are optional."
        ),
    ] = None,
    share: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME=PERCENT", help="Add a split with this percentage of the entities."
        ),
    ] = None,
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Create a reproducible training set.

    Joins rows as `tondo features join` does, and stores the result with its metadata.
    """
    periods = {
        name: _parse_period(name, text)
        for name, text in parse_pairs(split or [], "--split").items()
    }
    fractions = {
        name: _parse_percent(name, text)
        for name, text in parse_pairs(share or [], "--share").items()
    }
    result = current_client().create_training_set(
        spine, features, splits=periods, shares=fractions, **options
    )
    show_result(result, output, lambda: f"training set {result['id']}: {result['rows']:,} rows")


@sets_app.command("list")
def list_sets(output: OutputOption = Output.table) -> None:
    """List training sets, newest first."""
    columns: Columns[TrainingSetRecord] = {
        "ID": lambda row: row["id"],
        "SERVICE": lambda row: row["service"],
        "ROWS": lambda row: f"{row['rows']:,}",
        "SPLITS": lambda row: ", ".join(row["splits"]),
        "CREATED": lambda row: row["createdAt"],
        "ERASED": lambda row: "yes" if row["erased"] else "",
    }
    show_list(current_client().sets(), columns, output, none="No training sets found.")


IdArgument = Annotated[str, typer.Argument(help="The training set's id, or a unique prefix.")]


@sets_app.command()
def show(id: IdArgument, output: OutputOption = Output.table) -> None:
    """Show the inputs and location of a training set."""
    data = current_client().training_set(id)
    show_result(data, output, lambda: format_yaml(data))


@sets_app.command()
def rebuild(
    id: IdArgument,
    out: Annotated[
        Path | None, typer.Option(help="Also write the rebuilt set to this .parquet file.")
    ] = None,
    output: OutputOption = Output.table,
) -> None:
    """Rebuild a training set and compare it with the original.

    Reports bit-equal (identical), erased (changed by an erasure), gone (inputs are missing) or
    different.
    """
    result = current_client().rebuild_set(id, out or "")
    show_result(result, output, lambda: f"{result['answer']}: {result['why']}")
    if result["answer"] != "bit-equal":
        raise typer.Exit(1)


def _parse_period(name: str, text: str) -> tuple[str | None, str | None]:
    start, separator, end = text.partition("..")
    if not separator:
        message = f"--split {name}={text} is not a valid time range"
        raise Usage(message, "For example: --split train=..2013-10-01T00:00Z.")
    return start or None, end or None


def _parse_percent(name: str, text: str) -> float:
    try:
        return float(text)
    except ValueError:
        message = f"--share {name}={text} is not a percentage"
        raise Usage(message, "For example: --share train=80.") from None


def _format_join_summary(result: JoinSummary) -> str:
    as_of_note = f", as of {result['asOf']}" if result["asOf"] else ""
    rows, features = (
        format_count(result["rows"], "row"),
        format_count(result["features"], "feature"),
    )
    return f"{rows} with {features} into {result['out']}{as_of_note}"
