"""``tondo deploy``: applies a project, then trains and serves its models."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from tondo.app.client.session import current_client
from tondo.app.terminal.output import Output, OutputOption, print_note, show_result


def deploy(
    project: Annotated[Path, typer.Argument(help="The project directory.")] = Path(),
    output: OutputOption = Output.table,
) -> None:
    """Apply a project, load its data, train and serve its models.

    Prints the command for each step. Skips steps that are done, so it can be run again.
    """
    from tondo.app.client.deploy_steps import deploy as run

    result = run(current_client(), project, print_note)
    show_result(
        result, output, lambda: "\n".join(each["predict"] for each in result["deployments"])
    )
