"""The ``tondo features erase`` and ``tondo features erasures`` commands."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.session import load_library, parse_pairs, platform
from tondo.app.erasure.results import ErasureRecord
from tondo.app.errors import BadInput, usage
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
from tondo.app.terminal.shared_options import ProjectOption
from tondo.app.terminal.text import align_columns

if TYPE_CHECKING:
    from tondo.app.erasure.results import ErasurePlan, ErasureResult, ErasureStatus

app = typer.Typer()


@app.command()
def erase(
    entity: Annotated[str, typer.Argument(help="The entity name, such as carrier.")],
    key: Annotated[
        list[str] | None,
        typer.Option(metavar="K=V", help="A key column and value; repeat per column."),
    ] = None,
    keys: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="A table with the key columns; up to 100,000 keys."),
    ] = None,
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
    Other entities with the same key are not affected. On a running platform, the keys are hidden
    within seconds, while predictions and event intake continue.
    """
    from tondo.app.erasure.service.audit import audit_failures, record_attempt
    from tondo.app.erasure.service.erasing import erase as erase_everywhere
    from tondo.app.erasure.service.followers import await_confirmations
    from tondo.app.erasure.service.job import parse_subject
    from tondo.app.erasure.service.key_file import read_key_file
    from tondo.app.erasure.service.requests import accept_request
    from tondo.app.erasure.service.scope import compute_scope
    from tondo.app.installation.audit_log.entries import DRY_RUN

    key, include, exclude = key or [], include or [], exclude or []
    if bool(key) == (keys is not None):
        with usage():
            raise BadInput(
                "pass either --key or --keys",
                "Use --key COLUMN=VALUE for one key, or --keys FILE for many.",
            )
    with audit_failures(platform()):  # without the name, which may be a misplaced key
        definitions = load_library(project)
        with usage():
            name = platform().resolve_name("Entity", entity)
            subject = (
                parse_subject(definitions, name, parse_pairs(key, "--key"))
                if keys is None
                else read_key_file(definitions.entity(name), keys)
            )
    with audit_failures(platform(), name), usage():
        scope = compute_scope(platform(), definitions, subject, include, exclude)
        plan = scope.data()
    if dry_run:
        record_attempt(platform(), name, DRY_RUN)
        show_result(plan, output, lambda: _format_plan(plan))
        return
    options = {"--key": key, "--include": include, "--exclude": exclude}
    options["--keys"] = [] if keys is None else [str(keys)]
    options["--project"] = [] if project is None else [str(project)]
    args = [word for flag, values in options.items() for value in values for word in (flag, value)]
    command = ["tondo", "features", "erase", entity, *args, "--across-projects", *["--yes"] * yes]
    command += ["--no-wait"] * no_wait
    scope.check(across_projects, f"Run: {shlex.join(command)}")
    if any(scope.projects):
        print_note(f"This affects {scope.named()}.")
    if plan["materializeAgain"]:
        print_note(_format_materialize_warning(plan["materializeAgain"]))
    if not yes:
        description = ", ".join(key) or f"keys from {keys} ({len(subject.keys):,})"
        confirm(f"Erase {name} {description} permanently?")
    if no_wait:
        with audit_failures(platform(), name):
            proof = accept_request(
                scope,
                across_projects=across_projects,
                include=include,
                exclude=exclude,
                project_dir=project,
            )
        _show_accepted(proof, output)
        return
    with progress(f"erase {name}") as report_progress:
        result = erase_everywhere(
            platform(),
            definitions,
            subject,
            report_progress,
            across_projects=across_projects,
            include=include,
            exclude=exclude,
            project_dir=project,
        )
        result = await_confirmations(platform(), result)
    _show_finished(result, output)


def _show_finished(result: ErasureResult, output: Output) -> None:
    show_result(result, output, lambda: _format_result(result))
    if followers := result.get("unconfirmedFollowers"):
        print_note(
            f"Warning: these followers have not confirmed yet, and may still have the data: "
            f"{', '.join(followers)}. To check again, run: tondo features erasures"
        )
    if not result["complete"]:
        raise typer.Exit(1)


def _show_accepted(proof: ErasureRecord, output: Output) -> None:
    from tondo.app.erasure.service.erasing import open_runtime

    runtime = open_runtime(platform())
    runtime.sync()
    next_step = (
        "to see its state, run: tondo features erasures"
        if runtime.is_live
        else "it runs after tondo up, or with: tondo features erasures --resume"
    )
    show_result(proof, output, lambda: f"erasure {proof['erasure']} accepted; {next_step}")


@app.command()
def erasures(
    resume: Annotated[
        bool, typer.Option("--resume", help="Finish the pending erasures first.")
    ] = False,
    output: OutputOption = Output.table,
) -> None:
    """List erasures and their states, newest first."""
    from tondo.app.erasure.service.erasing import process_requests
    from tondo.app.erasure.service.requests import list_erasures
    from tondo.app.installation.pending_erasures import read_pending

    resumed_ids = set(read_pending(platform().home).requests if resume else ())
    if resume:
        with progress("erase") as report_progress:
            process_requests(platform(), report_progress)
    columns: Columns[ErasureStatus] = {
        "ERASURE": lambda row: row["erasure"],
        "ENTITY": lambda row: row["entity"],
        "KEYS": lambda row: f"{row['keys']:,}",
        "BY": lambda row: row["by"],
        "STATE": lambda row: row["state"],
        "PROBLEMS": lambda row: "; ".join(row["problems"]),
    }
    rows = list_erasures(platform().home)
    show_list(rows, columns, output, none="No erasures yet.")
    if any(row["state"] != "done" for row in rows if row["erasure"] in resumed_ids):
        raise typer.Exit(1)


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
        "Those entities are served as errors until the erasure has rebuilt their view."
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
