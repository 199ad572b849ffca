"""``tondo features``: ingestion, materialization and online values."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.next_hint import show_next
from tondo.app.client.session import here, pairs
from tondo.app.data.commands import preview
from tondo.app.data.commands.statistics import stats
from tondo.app.data.service.load_remarks import left_out_remarks
from tondo.app.terminal.output import (
    Output,
    OutputOption,
    aligned,
    as_yaml,
    counted,
    note,
    show_one,
)
from tondo.app.terminal.shared_options import ProjectOption, reads_files

if TYPE_CHECKING:
    from tondo.app.data.results.loading import IngestResult
    from tondo.app.data.results.online import MaterializeResult, OnlineValues

app = typer.Typer()

preview.register(app)
app.command()(stats)


@app.command()
@reads_files
def ingest(
    source: Annotated[str, typer.Argument(help="The source to load the rows into.")],
    files: Annotated[list[Path], typer.Argument(help="Files, or folders of files.")],
    stream: Annotated[
        bool, typer.Option("--stream", help="Send the rows through the source's event log.")
    ] = False,
    again: Annotated[
        bool, typer.Option("--again", help="Load a file even if it was loaded before.")
    ] = False,
    replace: Annotated[
        str | None,
        typer.Option(
            metavar="RANGE",
            help="Replace all rows whose event time is in this range: a UTC day, FROM/UNTIL, "
            "or all.",
        ),
    ] = None,
    project: ProjectOption = None,
    output: OutputOption = Output.table,
    written: Any = None,
) -> None:
    """Load files into the lake table of a source.

    Reads Parquet, Arrow, CSV, JSON and workbooks. `tondo features preview` shows how a file would
    be read.
    """
    done = here().ingest(
        source,
        files,
        stream=stream,
        again=again,
        replace=replace,
        project=project,
        **written,
    )
    for text in (*left_out_remarks(done["leftOut"]), *done["remarks"]):
        note(text)
    for view in done.get("toMaterialize", ()):
        note(f"{view} does not have these rows online yet: tondo features materialize {view}")
    show_one(done, output, lambda: _ingest_text(done))
    show_next()


@app.command()
def materialize(
    view: Annotated[str, typer.Argument(help="The view to materialize.")],
    until: Annotated[
        str | None, typer.Option(metavar="TIME", help="Only rows available before this time.")
    ] = None,
    output: OutputOption = Output.table,
) -> None:
    """Load a view's history into the online store.

    This creates a new online version. Earlier definitions of the view that deployed models were
    trained on are loaded too; view@fingerprint loads one definition only.
    """
    done = here().materialize(view, until)
    for remark in done.get("remarks", ()):
        note(remark)
    for each in (done, *done.get("kept", ())):
        if "earlierThan" in each:
            note(
                f"{each['view']} is now served as of an earlier time than in version "
                f"{each['earlierThan']}: leave out --until to include everything"
            )
        if "leftOut" in each:
            note(
                f"{each['view']} is online without {each['leftOut']:,} rows from files that became "
                "available after the cut: the next materialization includes them"
            )
    show_one(done, output, lambda: _materialize_text(done))
    show_next()


@app.command()
def snapshot(output: OutputOption = Output.table) -> None:
    """Save the features of tier 1 models for store outages.

    Predictions fall back on them while the online store is down. A running platform does this once
    a day.
    """
    done = here().snapshot()
    rows = [f"{each['view']}: {each['keys']:,} entities" for each in done]
    show_one(done, output, lambda: "\n".join(rows) or "no tier 1 model is deployed")


@app.command()
def get(
    service: Annotated[str, typer.Argument(help="A feature service.")],
    key: Annotated[
        list[str] | None, typer.Option(metavar="K=V", help="An entity key column.")
    ] = None,
    request: Annotated[
        list[str] | None, typer.Option(metavar="K=V", help="A request field.")
    ] = None,
    at: Annotated[
        str | None, typer.Option(metavar="TIME", help="Read the values as of this time.")
    ] = None,
    explain: Annotated[
        bool, typer.Option("--explain", help="Show where each value came from.")
    ] = False,
    output: OutputOption = Output.json,
) -> None:
    """Read the online features of one entity."""
    keys, fields = pairs(key or (), "--key"), pairs(request or (), "--request")
    data = here().get(service, keys, request=fields, at=at, explain=explain, text=True)
    for remark in data.pop("remarks", ()):
        note(remark)
    show_one(data, output, lambda: _values_text(data))


@app.command()
def check(
    service: Annotated[str, typer.Argument(help="A feature service.")],
    output: OutputOption = Output.table,
) -> None:
    """Compare served feature values with offline recomputation."""
    done = here().check(service)
    show_one(done, output, lambda: as_yaml(done))
    if done["mismatches"]:
        raise typer.Exit(1)


def _values_text(data: OnlineValues) -> str:
    if "provenance" in data:
        return as_yaml(data)
    states = data["states"]
    cells = [[n, json.dumps(v, default=str), states[n]] for n, v in data["values"].items()]
    return "\n".join(aligned([["FEATURE", "VALUE", "STATE"], *cells]))


def _ingest_text(done: IngestResult) -> str:
    if done["nothingToDo"]:
        return f"nothing to do: {done['table']} has these files already (--again forces them)"
    rules = done.get("brokenRules", {})
    lost = {
        "from the future": done["refused"] - sum(rules.values()),
        **{f"against the rule {name!r}": count for name, count in rules.items()},
        "malformed": done["malformed"],
        "too late": done.get("late", 0),
        "in conflict with stored rows": done.get("conflicting", 0),
    }
    bad = [f"{count} {why}" for why, count in lost.items() if count > 0]
    rejected = f" ({', '.join(bad)}: in its dead-letter table)" if bad else ""
    instead = f", replacing {done['replaced']:,}" if done.get("replaced") else ""
    known = f"; {done['known']:,} more were already loaded" if done.get("known") else ""
    known += f"; {done['duplicates']:,} more had a known id" if done.get("duplicates") else ""
    if skipped := done.get("skipped"):
        known += f"; skipped {counted(len(skipped), 'file')} with known content"
    return f"{counted(done['rows'], 'row')} into {done['table']}{instead}{rejected}{known}"


def _materialize_text(done: MaterializeResult) -> str:
    return "\n".join(
        f"{each['view']} is online as version {each['version']}: {each['keys']:,} entities"
        for each in (done, *done.get("kept", ()))
    )
