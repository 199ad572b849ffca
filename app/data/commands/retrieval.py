"""``tondo features join`` and ``tondo sets``: point-in-time joins and training sets."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.session import current_client, parse_pairs
from tondo.app.errors import Usage
from tondo.app.terminal.output import (
    Columns,
    Output,
    OutputOption,
    show_list,
    show_result,
)
from tondo.app.terminal.shared_options import ProjectOption, with_file_format_options, with_options
from tondo.app.terminal.text import format_count, format_yaml

if TYPE_CHECKING:
    from tondo.app.data.results.joins import JoinSummary, TrainingSetRecord

sets_app = typer.Typer(help="Create, inspect and rebuild training sets.", no_args_is_help=True)

FeaturesOption = Annotated[
    str, typer.Option(metavar="REFS", help="A feature service, or view:feature,view:*,…")
]


class UnlabeledPolicy(StrEnum):
    """The policy for rows whose label did not arrive in time."""

    null = "null"
    drop = "drop"


def _string_option(help: str, metavar: str, *names: str) -> Any:
    return Annotated[str | None, typer.Option(*names, help=help, metavar=metavar)]


_with_join_options = with_options(
    "rows",
    {
        "spine": Annotated[
            Path | None,
            typer.Option(help="A file of rows to join, with entity keys and a time column."),
        ],
        "time": _string_option("The spine's time column. Default: event_time.", "COLUMN"),
        "inclusive": Annotated[
            bool | None,
            typer.Option("--inclusive", help="Include events with the same timestamp as the row."),
        ],
        "since": _string_option(
            "Without a spine, generate rows starting at this time.", "TIME", "--from"
        ),
        "until": _string_option("Without a spine, generate rows up to this time.", "TIME"),
        "every": _string_option(
            "Generate a row per entity at this interval (1d, 6h). Default: one row at --until "
            "for each entity seen since --from.",
            "STEP",
        ),
        "label": _string_option(
            "Add a label: the name of a Label in the project, or the next value of SOURCE:COLUMN.",
            "LABEL",
        ),
        "within": _string_option(
            "The maximum delay between a row and its label. Default: 7d.", "TIME"
        ),
        "label_on": _string_option(
            "The columns to join labels on. Default: the entity keys.", "COLUMN,…"
        ),
        "label_id": _string_option(
            "Match labels by this request id column, and use the newest label.", "COLUMN"
        ),
        "unlabelled": Annotated[
            UnlabeledPolicy | None,
            typer.Option(help="How to handle unlabeled rows: null (default) or drop."),
        ],
        "project": ProjectOption,
    },
)
"""Adds the options that select the rows and the label to join."""
AsOfOption = Annotated[
    str | None,
    typer.Option(metavar="TIME", help="Read the lake as of this time; a date means end of day."),
]


def register(features: typer.Typer) -> None:
    """Adds the ``join`` command to ``tondo features``."""
    features.command()(with_file_format_options(_with_join_options(join)))


def join(
    features: FeaturesOption,
    out: Annotated[Path, typer.Option(help="The file to write: .parquet, .csv or .arrow.")],
    as_of: AsOfOption = None,
    output: OutputOption = Output.table,
    rows: Any = None,
    written: Any = None,
) -> None:
    """Add point-in-time correct feature values to rows."""
    result = current_client().write_join(
        rows.pop("spine", None), features, out, as_of=as_of, **rows, **written
    )
    show_result(result, output, lambda: _format_join_summary(result))


@sets_app.command()
@with_file_format_options
@_with_join_options
def create(
    features: FeaturesOption,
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
    rows: Any = None,
    written: Any = None,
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
    options = {"splits": periods, "shares": fractions, **rows, **written}
    result = current_client().create_training_set(options.pop("spine", None), features, **options)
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
