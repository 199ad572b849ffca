"""``tondo replay``: what another version or project would have predicted."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from tondo.app.client.session import current_client
from tondo.app.terminal.output import Output, OutputOption, print_note, show_result


def replay(
    deployment: Annotated[str, typer.Argument(help="The name of a deployment.")],
    since: Annotated[
        str, typer.Option(metavar="TIME", help="The start: a time, or a duration such as 7d.")
    ] = "30d",
    until: Annotated[
        str | None, typer.Option(metavar="TIME", help="The end of the period. Default: now.")
    ] = None,
    version: Annotated[
        str | None, typer.Option(metavar="N", help="Compare with this version or alias.")
    ] = None,
    project: Annotated[
        Path | None,
        typer.Option("--with", metavar="PROJECT", help="Compare with this folder, unapplied."),
    ] = None,
    train: Annotated[
        bool | None,
        typer.Option(
            "--train/--no-train", help="Train the project's model. Default: if the change needs it."
        ),
    ] = None,
    threshold: Annotated[
        float | None,
        typer.Option(
            help="The score from which a decision is yes. Default: 0.5 for probabilities."
        ),
    ] = None,
    top: Annotated[
        int | None, typer.Option(help="The number of items in a ranking's decision. Default: 3.")
    ] = None,
    tolerance: Annotated[float, typer.Option(help="Ignore differences up to this size.")] = 0.0,
    segment: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Report by this key, field or feature. Repeatable."),
    ] = None,
    within: Annotated[
        str | None, typer.Option(metavar="TIME", help="Maximum delay from prediction to outcome.")
    ] = None,
    max_changed: Annotated[
        str | None,
        typer.Option(metavar="LIMIT", help="Fail if more predictions change, such as 0 or 5%."),
    ] = None,
    max_decisions: Annotated[
        str | None, typer.Option(metavar="LIMIT", help="Fail if more decisions change.")
    ] = None,
    max_difference: Annotated[
        float | None, typer.Option(help="Fail if any prediction changes by more.")
    ] = None,
    allow_worse: Annotated[
        bool, typer.Option("--allow-worse", help="Pass even if known outcomes get worse.")
    ] = False,
    out: Annotated[
        list[Path] | None,
        typer.Option(metavar="FILE", help="Write a report: .html, .md or .json. Repeatable."),
    ] = None,
    show_values: Annotated[
        bool, typer.Option("--show-values", help="Include keys and feature values in Markdown.")
    ] = False,
    json: Annotated[bool, typer.Option("--json", help="Alias for -o json.")] = False,
    output: OutputOption = Output.table,
) -> None:
    """Reproduce logged predictions, or test a change on them.

    Exits with 1 if a difference is unexplained, a change could not be replayed, a limit is
    exceeded, or the candidate has new errors or is worse on known outcomes.
    """
    from tondo.app.replay.service.reports import format_report

    report = current_client().replay_deployment(
        deployment,
        since=since,
        until=until,
        version=version,
        project=project,
        train=train,
        threshold=threshold,
        top=top,
        tolerance=tolerance,
        segments=segment or (),
        within=within,
        max_changed=max_changed,
        max_decisions=max_decisions,
        max_difference=max_difference,
        allow_worse=allow_worse,
        out=out or (),
        show_values=show_values,
    )
    show_result(report, Output.json if json else output, lambda: format_report(report))
    for path in out or ():
        print_note(f"wrote {path}")
    if not report["verdict"]["passed"]:
        raise typer.Exit(report["verdict"]["exit_code"])
