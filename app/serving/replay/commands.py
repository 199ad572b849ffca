"""``tondo replay``: what another version or project would have predicted."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client
from tondo.app.terminal.output import Output, OutputOption, print_note, show_result


@with_options("_replay_deployment")
def replay(
    deployment: Annotated[str, typer.Argument(help="The name of a deployment.")],
    project: Annotated[
        Path | None,
        typer.Option("--with", metavar="PROJECT", help="Compare with this folder, unapplied."),
    ] = None,
    out: Annotated[
        list[Path] | None,
        typer.Option(metavar="FILE", help="Write a report: .html, .md or .json. Repeatable."),
    ] = None,
    show_values: Annotated[
        bool, typer.Option("--show-values", help="Include keys and feature values in Markdown.")
    ] = False,
    json: Annotated[bool, typer.Option("--json", help="Alias for -o json.")] = False,
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Reproduce logged predictions, or test a change on them.

    Exits with 1 if a difference is unexplained, a change could not be replayed, a limit is
    exceeded, or the candidate has new errors or is worse on known outcomes.
    """
    from tondo.app.serving.replay.service.reports import format_report

    report = current_client().replay_deployment(
        deployment, project=project, out=out or (), show_values=show_values, **options
    )
    show_result(report, Output.json if json else output, lambda: format_report(report))
    for path in out or ():
        print_note(f"wrote {path}")
    if not report["verdict"]["passed"]:
        raise typer.Exit(report["verdict"]["exit_code"])
