"""The ``tondo followers`` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.session import current_client
from tondo.app.terminal.output import Columns, Output, OutputOption, echo, print_note, show_list
from tondo.app.terminal.text import format_count, format_short_time

if TYPE_CHECKING:
    from tondo.app.serving.followers.results import ListedFollower

app = typer.Typer(help="Manage the processes that run tondo serve --follow.", no_args_is_help=True)


@app.command("list")
def list_followers(output: OutputOption = Output.table) -> None:
    """List the followers, with the versions and lag that they last reported."""
    columns: Columns[ListedFollower] = {
        "NAME": lambda row: row["name"],
        "STATE": lambda row: row["state"],
        "LAST SEEN": lambda row: format_short_time(row["lastSeen"]),
        "LEASE ENDS": lambda row: format_short_time(row.get("leaseEnds")),
        "SERVES": lambda row: ", ".join(f"{n}:{v}" for n, v in row["models"].items()),
        "MODEL LAG": lambda row: _format_lag(row["modelLag"]),
        "FEATURE LAG": lambda row: _format_lag(row["featureLag"]),
        "UNSENT": lambda row: f"{row['unsentBytes'] / 1e6:,.1f} MB",
        "PROBLEMS": lambda row: "; ".join(_problems(row)),
    }
    none = "No followers. Start one with: tondo serve --follow URL --deployment NAME"
    show_list(current_client().followers(), columns, output, none=none)


@app.command()
def remove(name: Annotated[str, typer.Argument(help="The follower's name.")]) -> None:
    """Remove a follower that is gone for good. If it ever returns, it stops."""
    result = current_client().remove_follower(name)
    if erasures := result["unconfirmedErasures"]:
        print_note(
            f"Warning: it never confirmed {', '.join(erasures)}. "
            "Delete its folder, which may still have data about the erased entities."
        )
    echo(f"follower {name} removed; if it may return, keep its API key until it has stopped")


@app.command("signing-key")
def signing_key() -> None:
    """Print this installation's public key, for tondo serve --trust."""
    echo(current_client().signing_key())


def _format_lag(seconds: float | None) -> str:
    return "" if seconds is None else f"{seconds:,.0f} s"


def _problems(row: ListedFollower) -> list[str]:
    problems = list(row["problems"])
    if not row.get("leaseEnds"):
        problems.append("has no lease until it is upgraded")
    if count := len(row["unconfirmedErasures"]):
        problems.append(f"has not confirmed {format_count(count, 'erasure')}")
    if count := row["droppedPredictions"]:
        problems.append(f"has dropped {format_count(count, 'prediction')} from its log")
    return problems
