"""``tondo alerts``: lists, silences and tests alerts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client
from tondo.app.errors import usage
from tondo.app.terminal.output import Columns, Output, OutputOption, echo, show_list
from tondo.app.terminal.text import format_short_time

if TYPE_CHECKING:
    from tondo.app.monitoring.alerts.results import (
        ListedAlert,
    )


app = typer.Typer(help="List, silence and test alerts.", no_args_is_help=True)


@app.command("list")
def list_command(output: OutputOption = Output.table) -> None:
    """List alerts from the last 30 days, newest first."""
    columns: Columns[ListedAlert] = {
        "SINCE": lambda row: format_short_time(row["since"]),
        "ENDED": lambda row: format_short_time(row["ended"]),
        "RESOURCE": lambda row: row["resource"],
        "ALERT": lambda row: " ".join(row["text"].split()),  # an error can have many lines
        "DELIVERY": lambda row: row["delivery"],
        "HINT": lambda row: row["hint"] if row["ended"] is None else "",
    }
    show_list(current_client().alerts(), columns, output, none="no alerts")


@app.command()
@with_options("silence")
def silence(
    resource: Annotated[str, typer.Argument(metavar="KIND/NAME", help="The resource to silence.")],
    **options: Any,
) -> None:
    """Silence a resource's alerts temporarily; --for 0s removes the silence."""
    with usage():
        expires_at = current_client().silence(resource, **options)["until"]
    echo(f"{resource} is silenced until {expires_at}")


@app.command()
def test() -> None:
    """Send a test alert to all receivers."""
    current_client().test_alerts()
    echo("all receivers accepted the test alert and its resolution")
