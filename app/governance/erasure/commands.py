"""The commands ``erase``, ``erasures`` and ``readmit`` of ``tondo features``."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.command_options import ProjectOption
from tondo.app.client.session import current_client, parse_pairs, platform
from tondo.app.errors import AppError, BadInput, Usage, usage
from tondo.app.installation.variables import remote_endpoint
from tondo.app.terminal.output import (
    Columns,
    Output,
    OutputOption,
    confirm,
    print_note,
    show_list,
    show_result,
)
from tondo.app.terminal.progress import progress
from tondo.app.terminal.text import align_columns, format_count

if TYPE_CHECKING:
    from tondo.app.client.store import Store
    from tondo.app.governance.erasure.results import (
        AcceptedErasure,
        ErasurePlan,
        ErasureResult,
        ErasureStatus,
    )
    from tondo.features.definitions.sources import Entity
    from tondo.features.definitions.subject import Subject
    from tondo.features.system.progress import ProgressCallback

app = typer.Typer()
_EntityArgument = Annotated[str, typer.Argument(help="The entity name, such as carrier.")]
_KeyOption = Annotated[
    list[str] | None,
    typer.Option(metavar="K=V", help="A key column and value; repeat per column."),
]
_KeysOption = Annotated[
    Path | None,
    typer.Option(metavar="FILE", help="A table with the key columns; up to 100,000 keys."),
]


@app.command()
def erase(
    entity: _EntityArgument,
    key: _KeyOption = None,
    keys: _KeysOption = None,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    across_projects: Annotated[
        bool, typer.Option("--across-projects", help="Erase in all projects using the entity.")
    ] = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only list the affected projects and tables.")
    ] = False,
    include: Annotated[
        list[str] | None,
        typer.Option(
            metavar="PLACE", help="Also erase from a location that --dry-run lists as undecided."
        ),
    ] = None,
    exclude: Annotated[
        list[str] | None,
        typer.Option(metavar="PLACE", help="Skip a location that --dry-run lists as undecided."),
    ] = None,
    no_wait: Annotated[
        bool,
        typer.Option("--no-wait", help="Return once the keys are hidden; erase in the background."),
    ] = False,
    project: ProjectOption = None,
    output: OutputOption = Output.table,
) -> None:
    """Erase all data about one or more entities and write a proof.

    Covers lake tables, event and prediction logs, the online store, training sets and caches.
    The erased rows stay out of later loads. Other entities with the same key are not affected. On
    a running platform, the keys are hidden within seconds, while predictions and intake continue.
    """
    from tondo.app.governance.erasure.client import RemoteEraser
    from tondo.app.governance.erasure.service.eraser import Eraser

    key, include, exclude = key or [], include or [], exclude or []
    read_keys = _key_reader(key, keys)
    eraser: Eraser | RemoteEraser
    if (remote := _remote_client()) is None:
        eraser = Eraser(platform(), include, exclude, across_projects, project)
    elif project is None:
        eraser = RemoteEraser(remote, include, exclude, across_projects)
    else:
        raise Usage(
            "--project is not available through the control API",
            "Apply the project, then erase without --project.",
        )
    subject = eraser.select(entity, read_keys)
    options = {"--key": key, "--include": include, "--exclude": exclude}
    options["--keys"] = [] if keys is None else [str(keys)]
    options["--project"] = [] if project is None else [str(project)]
    args = [word for flag, values in options.items() for value in values for word in (flag, value)]
    command = ["tondo", "features", "erase", entity, *args, "--across-projects", *["--yes"] * yes]
    command += ["--no-wait"] * no_wait
    review = eraser.review(f"Run: {shlex.join(command)}", dry_run=dry_run)
    name, plan = subject.entity.name, review["plan"]
    if dry_run:
        show_result(plan, output, lambda: _format_plan(plan))
        return
    if review["affects"]:
        print_note(f"This affects {review['affects']}.")
    if plan["materializeAgain"]:
        print_note(_format_materialize_warning(plan["materializeAgain"]))
    if not yes:
        description = ", ".join(key) or f"keys from {keys} ({len(subject.keys):,})"
        confirm(f"Erase {name} {description} permanently?")
    if no_wait:
        _show_accepted(eraser.accept(), output)
        return
    with progress(f"erase {name}") as report_progress:
        result = eraser.run(report_progress)
    _show_finished(result, output)


def _key_reader(key: list[str], keys: Path | None) -> Callable[[Entity], Subject]:
    from tondo.app.governance.erasure.service.job import parse_key
    from tondo.app.governance.erasure.service.key_file import read_key_file

    if bool(key) == (keys is not None):
        with usage():
            raise BadInput(
                "pass either --key or --keys",
                "Use --key COLUMN=VALUE for one key, or --keys FILE for many.",
            )

    def read_keys(definition: Entity) -> Subject:
        if keys is None:
            return parse_key(definition, parse_pairs(key, "--key"))
        return read_key_file(definition, keys)

    return read_keys


def _remote_client() -> Store | None:
    client = current_client() if remote_endpoint() else None
    return client if client and not client._transport.is_local else None


def _show_finished(result: ErasureResult, output: Output) -> None:
    show_result(result, output, lambda: _format_result(result))
    from tondo.app.governance.erasure.results import describe_unconfirmed

    if followers := describe_unconfirmed(result):
        print_note(
            f"Warning: followers may still have the data: {'; '.join(followers)}. "
            "To check again, run: tondo features erasures"
        )
    if not result["complete"]:
        raise typer.Exit(1)


def _show_accepted(accepted: AcceptedErasure, output: Output) -> None:
    proof = accepted["proof"]
    next_step = (
        "to see its state, run: tondo features erasures"
        if accepted["platformRunning"]
        else "it runs after tondo up, or with: tondo features erasures --resume"
    )
    show_result(proof, output, lambda: f"erasure {proof['erasure']} accepted; {next_step}")


@app.command()
def readmit(
    entity: _EntityArgument,
    key: _KeyOption = None,
    keys: _KeysOption = None,
    output: OutputOption = Output.table,
) -> None:
    """Accept an erased key's rows without times again, such as a returning customer's profile.

    Its events from before the erasure still stay out.
    """
    from tondo.app.governance.erasure.client import RemoteEraser
    from tondo.app.governance.erasure.service.eraser import readmit_keys

    read_keys = _key_reader(key or [], keys)
    if (remote := _remote_client()) is None:
        result = readmit_keys(platform(), entity, read_keys)
    else:
        result = RemoteEraser(remote).readmit(entity, read_keys)
    next_step = "to load rows that were left out, run: tondo features ingest SOURCE FILE --again"
    show_result(
        result, output, lambda: f"readmitted {format_count(result['keys'], 'key')}; {next_step}"
    )


@app.command()
def erasures(
    resume: Annotated[
        bool, typer.Option("--resume", help="Finish the pending erasures first.")
    ] = False,
    forget_lost: Annotated[
        bool,
        typer.Option("--forget-lost", help="Stop keeping out the keys whose secret has been lost."),
    ] = False,
    output: OutputOption = Output.table,
) -> None:
    """List erasures and their states, newest first."""
    from tondo.app.governance.erasure.client import RemoteEraser
    from tondo.app.governance.erasure.service.remembering import forget_lost_keys
    from tondo.app.governance.erasure.service.requests import list_erasures

    remote = RemoteEraser(client) if (client := _remote_client()) else None
    resumed_ids = []
    if forget_lost:
        names = remote.forget_lost() if remote else forget_lost_keys(platform())
        print_note(
            f"erase these entities' keys again: {', '.join(names)}"
            if names
            else "no secret is missing"
        )
    if resume:
        with progress("erase") as report_progress:
            resumed_ids = (remote.resume if remote else _resume_here)(report_progress)
    columns: Columns[ErasureStatus] = {
        "ERASURE": lambda row: row["erasure"],
        "ENTITY": lambda row: row["entity"],
        "KEYS": lambda row: f"{row['keys']:,}",
        "BY": lambda row: row["by"],
        "STATE": lambda row: row["state"],
        "PROBLEMS": lambda row: "; ".join(row["problems"]),
    }
    rows = remote.states() if remote else list_erasures(platform().home)
    show_list(rows, columns, output, none="No erasures yet.")
    if any(row["state"] != "done" for row in rows if row["erasure"] in resumed_ids):
        raise typer.Exit(1)


def _resume_here(on_progress: ProgressCallback) -> list[str]:
    from tondo.app.governance.erasure.service.erasing import process_requests
    from tondo.app.installation.cluster import in_ray_job
    from tondo.app.installation.pending_erasures import read_pending

    ids = list(read_pending(platform().home).requests)
    try:
        process_requests(platform(), on_progress)
    except Exception as error:
        if in_ray_job() and any(r.error for r in read_pending(platform().home).requests.values()):
            # Ray keeps a job's output, and the message may quote a key.
            message = f"an erasure failed with {type(error).__name__}"
            raise AppError(message, "For details, run: tondo features erasures") from None
        raise
    return ids


def _format_plan(plan: ErasurePlan) -> str:
    lines = [
        f"projects: {', '.join(plan['projects']) or 'none'}",
        f"tables: {', '.join(plan['tables']) or 'none'}",
    ]
    if plan["predictionLogs"]:
        lines.append(f"prediction logs to search: {', '.join(plan['predictionLogs'])}")
    if plan["trainingSets"]:
        lines.append(f"training sets: {', '.join(plan['trainingSets'])}")
    if tables := plan.get("derivedTables"):
        lines.append(f"derived tables to recompute: {', '.join(tables)}")
    if plan["otherViews"]:
        lines.append(f"views to rebuild if they count the events: {', '.join(plan['otherViews'])}")
    if plan["undecided"]:
        lines.append(f"undecided (use --include or --exclude): {', '.join(plan['undecided'])}")
    if plan["materializeAgain"]:
        lines.append(_format_materialize_warning(plan["materializeAgain"]))
    if plan["acrossProjects"]:
        lines.append("This erasure requires --across-projects.")
    return "\n".join([*lines, "Nothing was erased."])


def _format_materialize_warning(views: list[str]) -> str:
    return (
        f"In {', '.join(views)}, other entities' features may contain the key. "
        "Until their view is rebuilt, those features are missing and predictions are degraded."
    )


def _format_result(result: ErasureResult) -> str:
    proof_label = f"proof {result['erasure']} (saved in erasures/ in the Tondo home)"
    if result["nothingToDo"]:
        return f"nothing to do: no data about this entity was found; {proof_label}"
    # Recomputing changes aggregates without removing rows, so a count would suggest no effect.
    cells = [
        [
            p["kind"],
            p["name"],
            "all" if p["how"].startswith("recomputed") else str(p["rows"]),
            p["how"],
        ]
        for p in result["places"]
    ]
    key_search = result["searched"]
    search_summary = (
        f"searched {key_search['files']:,} files, {key_search['bytes']:,} bytes: "
        f"found in {key_search['found']}"
        if key_search["done"]
        else f"byte-level search skipped: {key_search['why']}"
    )
    if skipped_count := key_search.get("skippedKeys"):
        search_summary += f"; keys that are too short to search for: {skipped_count}"
    lines = align_columns([["PLACE", "NAME", "ROWS", "HOW"], *cells])
    lines += [search_summary, *(f"LEFT: {leftover}" for leftover in result["left"])]
    for row in result.get("backups", ()):
        rows = "" if row["rows"] is None else f"{row['rows']:,} rows erased"
        lines.append(f"backup {row['backup']}: {', '.join(filter(None, (rows, row['left'])))}")
    lines += [
        f"related: entity {name} shares a key column; erase it too if it is the same entity"
        for name in result.get("related", ())
    ]
    lines += [
        f"to correct other entities' online features, run: tondo features materialize {v}"
        for v in result.get("materializeAgain", ())
    ]
    lines += [f"rebuilt without the erased events: {v}" for v in result.get("rebuiltViews", ())]
    if unmatched_count := result.get("keysWithoutRows"):
        lines.append(
            f"keys without rows: {unmatched_count:,} (misspelled, unknown or already erased)"
        )
    lines += [f"remains: {retention_note}" for retention_note in result.get("remains", ())]
    lines += [f"outside: {external_note}" for external_note in result["outside"]]
    return "\n".join([*lines, f"{result['rows']:,} rows, events and cells erased; {proof_label}"])
