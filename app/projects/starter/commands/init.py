"""``tondo init``: creates a project from a template or from tables."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.errors import BadInput, usage
from tondo.app.terminal.output import echo, print_note


@with_options("Written")
def init(
    folder: Annotated[Path, typer.Argument(metavar="NAME", help="The folder to create.")],
    # The shell expands --data *.csv. The option takes the first file, and the rest end up here.
    more: Annotated[list[Path] | None, typer.Argument(metavar="FILES", hidden=True)] = None,
    template: Annotated[
        str,
        typer.Option(
            "--template", "-t", help="Project template: classification, regression or network."
        ),
    ] = "classification",
    data: Annotated[
        list[Path] | None,
        typer.Option(metavar="FILES", help="Data files or folder to use instead of sample data."),
    ] = None,
    predict: Annotated[
        str,
        typer.Option(
            metavar="LABEL",
            help="The label column. With --next: event, churn, count or sum:COLUMN.",
        ),
    ] = "",
    horizon: Annotated[
        str,
        typer.Option(
            "--next",
            metavar="DURATION",
            help="Compute the label from the events in this window, such as 30d.",
        ),
    ] = "",
    where: Annotated[
        list[str] | None,
        typer.Option(
            metavar="CONDITION", help="With --next, the events that count, such as type=purchase."
        ),
    ] = None,
    every: Annotated[
        str,
        typer.Option(
            metavar="DURATION", help="With --next, how often to predict: such as 7d, or event."
        ),
    ] = "",
    time: Annotated[
        list[str] | None,
        typer.Option(
            metavar="COLUMN", help="Event time column(s), such as date,time or year,month, or none."
        ),
    ] = None,
    ahead: Annotated[
        str, typer.Option(metavar="DURATION", help="The forecast horizon, such as 7d or 1d..7d.")
    ] = "",
    key: Annotated[
        list[str] | None,
        typer.Option(metavar="COLUMNS", help="The entity key columns, such as store,item."),
    ] = None,
    link: Annotated[
        list[str] | None,
        typer.Option(
            metavar="COLUMN=COLUMN", help="Columns to join on, like orders.buyer=people.id."
        ),
    ] = None,
    keep: Annotated[
        list[str] | None,
        typer.Option(metavar="COLUMNS", help="Columns to use even if they look like leaks."),
    ] = None,
    drop: Annotated[
        list[str] | None,
        typer.Option(metavar="COLUMNS", help="Columns to ignore, such as those known too late."),
    ] = None,
    label_delay: Annotated[
        str,
        typer.Option(
            metavar="DURATION",
            help="How long it takes to know a label, such as 7d. With none, earlier labels are "
            "not features.",
        ),
    ] = "",
    within: Annotated[
        list[str] | None,
        typer.Option(
            metavar="ID=SCOPE",
            help="The scope in which an id is unique: a column name, file, or none.",
        ),
    ] = None,
    ids: Annotated[
        list[str] | None,
        typer.Option("--id", metavar="COLUMNS", help="Numeric columns to treat as ids."),
    ] = None,
    duplicates: Annotated[
        list[str] | None,
        typer.Option(metavar="TABLE=ACTION", help="How to handle duplicate rows: drop or keep."),
    ] = None,
    answer: Annotated[
        str, typer.Option(metavar="KIND", help="How to treat an integer label: classes or value.")
    ] = "",
    blank_is_no: Annotated[
        bool, typer.Option("--blank-is-no", help="Treat blank labels as the negative class.")
    ] = False,
    **written: Any,
) -> None:
    """Create a small project, for your own data or with sample data.

    The project includes data, definitions, a model, a deployment and a test.
    """
    from tondo.app.projects.starter.service.creating import init_project

    options: dict[str, Any] = {
        "predict": predict,
        "ahead": ahead,
        "horizon": horizon,
        "time": time,
        "key": key,
        "link": link,
        "keep": keep,
        "drop": drop,
        "label_delay": label_delay,
        "within": within,
        "ids": ids,
        "duplicates": duplicates,
        "answer": answer,
        "blank_is_no": blank_is_no,
        "every": every,
        "where": where,
    }
    with usage():
        if more and not data:
            raise BadInput("no training data specified", "Pass your files with --data.")
        files, now = [*(data or []), *(more or [])], datetime.now(UTC)
        report = init_project(
            folder,
            files,
            options,
            written={name: value for name, value in written.items() if value is not None},
            template=template,
            now=now,
            ask=_prompt_user,
        )
    lines, commands = (report.screen(folder), report.commands) if report else ([], ["tondo deploy"])
    for line in lines:
        print_note(line)
    echo(f"Created the project {folder.resolve().name} in {folder}. Next:")
    for command in (f"cd {shlex.quote(str(folder))}", *commands):
        echo(f"  {command}")


def _prompt_user(question: str, choices: Sequence[str]) -> str:
    """Prompts the user and returns the reply, or "" if there is no terminal."""
    if not (sys.stdin.isatty() and sys.stderr.isatty()):
        return ""
    print_note(
        "\n".join([question, *(f"  {number} {choice}" for number, choice in enumerate(choices, 1))])
    )
    text = sys.stdin.readline().strip()
    is_number = text.isdecimal() and 0 < int(text) <= len(choices)
    return choices[int(text) - 1] if is_number else text
