"""``tondo features``: ingestion, materialization and online values."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping, Sequence
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.next_hint import suggest_next_command
from tondo.app.client.python_wording import reword_error
from tondo.app.client.session import current_client, parse_pairs
from tondo.app.data.features.commands import preview
from tondo.app.data.features.commands.statistics import stats
from tondo.app.data.features.service.ingest_text import format_ingest_result
from tondo.app.errors import TondoError, Usage
from tondo.app.terminal.output import Output, OutputOption, print_note, show_result
from tondo.app.terminal.progress import progress
from tondo.app.terminal.text import align_columns, format_count, format_yaml

if TYPE_CHECKING:
    from tondo.app.data.features.results.online import MaterializeResult, OnlineValues

app = typer.Typer()

preview.register(app)
app.command()(stats)


@app.command()
@with_options("_ingest")
def ingest(
    source: Annotated[str, typer.Argument(help="The source to load the rows into.")],
    files: Annotated[list[Path], typer.Argument(help="Files, or folders of files.")],
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Load files into a source's lake table.

    Reads Parquet, Arrow, CSV, JSON and workbooks. `tondo features preview` shows how a file would
    be read.
    """
    try:
        result = current_client().ingest(source, files, **options)
    except TondoError as error:  # a server knows only the names of its uploads
        project = options["project"]
        arguments = shlex.join(map(str, [*files, *(["--project", project] if project else [])]))
        reword_error(error, error.what, error.hint.replace(" FILE ", f" {arguments} "))
        raise
    for view in result.get("toMaterialize", ()):
        print_note(
            f"new rows for view {view} are not online yet. Run: tondo features materialize {view}"
        )
    show_result(result, output, lambda: format_ingest_result(result))
    suggest_next_command()


@app.command()
@with_options("materialize")
def materialize(
    view: Annotated[list[str] | None, typer.Argument(help="The views to materialize.")] = None,
    all_views: Annotated[bool, typer.Option("--all", help="Load every applied view.")] = False,
    concurrency: Annotated[
        int, typer.Option(min=1, help="The maximum number of views to load at once.")
    ] = 2,
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Load the history of views into the online store.

    Creates a new online version, updating only the entities with new rows where possible. Also
    loads any earlier definitions of the view that models in use were trained on. Pass
    view@fingerprint to load a single definition.

    With several views, the JSON output is a list, and a view that fails does not stop the others.
    """
    if bool(view) == all_views:
        raise Usage("pass either views or --all", "For example: tondo features materialize buying")
    view = view or [each["metadata"]["name"] for each in current_client().resources("FeatureView")]
    if len(view) == 1 and not all_views:
        result = current_client().materialize(view[0], **options)
        _print_materialize_notes(result)
        show_result(result, output, lambda: _format_materialize_result(result))
    else:
        _materialize_several(list(dict.fromkeys(view)), options, concurrency, output)
    suggest_next_command()


def _materialize_several(
    views: Sequence[str], options: Mapping[str, Any], concurrency: int, output: Output
) -> None:
    from tondo.app.data.features.service.concurrent_loads import load_concurrently

    # Import in this thread: other threads could see a partly initialized module.
    import_module("tondo.app.data.features.operations.features")
    load, loads = partial(current_client().materialize, **options), {}
    with progress("materialize") as on_progress:
        for view, future in load_concurrently(views, load, concurrency):
            loads[view] = future
            on_progress("views", len(loads), len(views))
    errors = {view: error for view in views if (error := loads[view].exception()) is not None}
    results = [loads[view].result() for view in views if view not in errors]
    for result in results:
        _print_materialize_notes(result)
    show_result(results, output, lambda: "\n".join(map(_format_materialize_result, results)))
    if errors:
        _raise_load_errors(errors, len(views))


def _raise_load_errors(errors: Mapping[str, BaseException], view_count: int) -> None:
    for view, error in errors.items():
        print_note(f"{view} failed: {error if isinstance(error, TondoError) else repr(error)}")
    raise TondoError(
        f"{len(errors)} of {format_count(view_count, 'view')} failed: {', '.join(errors)}",
        "Fix the errors above, then materialize those views again.",
    ) from BaseExceptionGroup("failed loads", list(errors.values()))


def _print_materialize_notes(result: MaterializeResult) -> None:
    for version in (result, *result.get("kept", ())):
        if "fullLoadReason" in version:
            print_note(f"{version['view']} needed a full load: {version['fullLoadReason']}")
        if "earlierThan" in version:
            print_note(
                f"{version['view']} now has an earlier cutoff than online version "
                f"{version['earlierThan']}: omit --until to include all rows"
            )
        if "leftOut" in version:
            print_note(
                f"{version['view']} was materialized without {version['leftOut']:,} rows from "
                "files that became available after the cutoff; the next materialization will "
                "include them"
            )


@app.command()
def snapshot(output: OutputOption = Output.table) -> None:
    """Save a fallback copy of the features that tier 1 models use.

    Predictions use the copy while the online store is down. A running platform refreshes it daily.
    """
    result = current_client().snapshot()
    rows = [f"{each['view']}: {each['keys']:,} entities" for each in result]
    show_result(result, output, lambda: "\n".join(rows) or "no tier 1 model is deployed")


@app.command()
@with_options("_get", without=("text",))
def get(
    service: Annotated[str, typer.Argument(help="The name of the feature service.")],
    key: Annotated[
        list[str] | None,
        typer.Option(metavar="K=V", help="An entity key and its value. Repeatable."),
    ] = None,
    request: Annotated[
        list[str] | None,
        typer.Option(metavar="K=V", help="A request field and its value. Repeatable."),
    ] = None,
    output: OutputOption = Output.json,
    **options: Any,
) -> None:
    """Read the online features of one entity."""
    keys, fields = parse_pairs(key or (), "--key"), parse_pairs(request or (), "--request")
    data = current_client().get(service, keys, request=fields, text=True, **options)
    data.pop("findings", None)  # the output has only the values
    show_result(data, output, lambda: _format_values(data))


@app.command()
def check(
    service: Annotated[str, typer.Argument(help="The name of the feature service.")],
    output: OutputOption = Output.table,
) -> None:
    """Compare served feature values with offline recomputation."""
    result = current_client().check(service)
    show_result(result, output, lambda: format_yaml(result))
    if not result["values"]:
        print_note("no values could be compared, so the check did not pass")
    elif "unchecked" in result:
        print_note("a Python function could not run, so the check is incomplete")
    if result["mismatches"] or not result["values"] or "unchecked" in result:
        raise typer.Exit(1)


def _format_values(data: OnlineValues) -> str:
    if "provenance" in data:
        return format_yaml(data)
    states, notes = data["states"], list[str]()
    if degradation := data.get("degradation"):
        states = states | {n: f"{states[n]} ({s})" for n, s in degradation["features"].items()}
        notes += [f"Stale: {degradation['reason']}"] if "reason" in degradation else []
    cells = [[n, json.dumps(v, default=str), states[n]] for n, v in data["values"].items()]
    return "\n".join([*align_columns([["FEATURE", "VALUE", "STATE"], *cells]), *notes])


def _format_materialize_result(result: MaterializeResult) -> str:
    return "\n".join(
        f"{version['view']} is online as version {version['version']}: {version['keys']:,} entities"
        + (f", {version['updatedKeys']:,} updated" if "updatedKeys" in version else "")
        for version in (result, *result.get("kept", ()))
    )
