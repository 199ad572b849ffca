"""``tondo rollout``: how a new version takes over."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated, Final, Literal

import typer

from tondo.app.client.session import here
from tondo.app.errors import usage
from tondo.app.terminal.output import Output, OutputOption, aligned, brief, say, show_one

if TYPE_CHECKING:
    from tondo.app.deployments.results import RolloutStage, RolloutStatus

app = typer.Typer(help="Watch and control how new versions take over.", no_args_is_help=True)

Name = Annotated[str, typer.Argument(metavar="DEPLOYMENT", help="The name of a deployment.")]
Reason = Annotated[str, typer.Option(help="The reason, for the record.")]
_Order = Literal["pause", "resume", "promote", "abort"]


@app.command()
def status(name: Name, output: OutputOption = Output.table) -> None:
    """Show the stages of a rollout and the results of the latest one."""
    data = here().rollout(name)
    show_one(data, output, lambda: _text(data))


def _ordering(order: _Order) -> Callable[..., None]:
    def give(name: Name, reason: Reason = "") -> None:
        with usage():
            done = here().rollout(name, order, reason=reason)
        say(f"{done['phase']}: {done['message']}")

    return give


_ORDERS: dict[_Order, str] = {
    "pause": "Keep the share of the new version as it is.",
    "resume": "Continue a paused rollout, or retry one that was rolled back.",
    "promote": "Give the new version all traffic now, or start despite a spent error budget.",
    "abort": "Roll the new version back.",
}
for order, meaning in _ORDERS.items():
    app.command(order, help=meaning)(_ordering(order))


@app.command()
def undo(name: Name, reason: Reason = "") -> None:
    """Return to the previous version, and move its alias or number back."""
    with usage():
        done = here().rollout(name, "undo", reason=reason)
    say(f"{name} goes back from version {done['from']} to version {done['to']}")


@app.command()
def check(name: Name, output: OutputOption = Output.table) -> None:
    """Compare the outcomes of both versions, as a running platform does automatically.

    A new version that is clearly worse is rolled back.
    """
    found = here().check_rollout(name)
    known = f"{found['new']:,} answers of the new version and {found['current']:,} of the current"
    text = found["worse"] or found["lacks"] or f"{known} one have a known outcome"
    show_one(found, output, lambda: text)


def _text(data: RolloutStatus) -> str:
    lines = [f"{data['deployment']}: {data['phase'] or 'no status yet'}: {data['message']}"]
    lines += [f"Hint: {data['hint']}"] if data["hint"] else []
    if data["stages"]:
        rows = [[_share(s), s["for"], brief(s["since"]), brief(s["until"])] for s in data["stages"]]
        lines += ["", *aligned([["STAGE", "FOR", "SINCE", "UNTIL"], *rows])]
    if data["counts"]:
        names: Final = ("requests", "failed", "degraded", "late")
        rows = [[arm, *(f"{c[name]:,}" for name in names)] for arm, c in data["counts"].items()]
        lines += ["", *aligned([["VERSION", *map(str.upper, names)], *rows])]
    return "\n".join(lines)


def _share(stage: RolloutStage) -> str:
    return f"{stage['percent']:g}%" if stage["percent"] else stage["arm"]
