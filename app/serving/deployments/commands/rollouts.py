"""``tondo rollout``: shows and controls rollouts."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client
from tondo.app.errors import usage
from tondo.app.terminal.output import Output, OutputOption, echo, show_result
from tondo.app.terminal.text import align_columns, format_short_time, one_line

if TYPE_CHECKING:
    from tondo.app.serving.deployments.results import (
        RolloutOutcomes,
        RolloutStage,
        RolloutStatus,
        UndoneRollout,
    )

app = typer.Typer(help="Watch and control the rollout of new versions.", no_args_is_help=True)

DeploymentArgument = Annotated[
    str, typer.Argument(metavar="DEPLOYMENT", help="The name of a deployment.")
]
ReasonOption = Annotated[str, typer.Option(help="The reason, for the audit log.")]
_RolloutAction = Literal["pause", "resume", "abort"]


@app.command()
def status(name: DeploymentArgument, output: OutputOption = Output.table) -> None:
    """Show a rollout's stages and the latest stage's results."""
    data = current_client().rollout(name)
    show_result(data, output, lambda: _format_status(data))


def _action_command(action: _RolloutAction) -> Callable[..., None]:
    def command(name: DeploymentArgument, reason: ReasonOption = "") -> None:
        with usage():
            result = current_client().rollout(name, action, reason=reason)
        echo(f"{result['phase']}: {one_line(result['message'])}")

    return command


_ACTION_HELP: dict[_RolloutAction, str] = {
    "pause": "Pause the rollout at its current traffic split.",
    "resume": "Continue a paused rollout, or retry one that was rolled back.",
    "abort": "Roll the new version back.",
}
for order, meaning in _ACTION_HELP.items():
    app.command(order, help=meaning)(_action_command(order))


@app.command()
def promote(
    name: DeploymentArgument,
    reason: ReasonOption = "",
    force: Annotated[
        bool, typer.Option("--force", help="Instead, start the rollout of a version that is held.")
    ] = False,
) -> None:
    """Send all traffic to the new version now, or override an error budget freeze."""
    with usage():
        result = current_client().rollout(name, "promote", reason=reason, force=force)
    echo(f"{result['phase']}: {one_line(result['message'])}")


@app.command()
@with_options("_undo_adapter")
def undo(name: DeploymentArgument, output: OutputOption = Output.table, **options: Any) -> None:
    """Revert to the previous version, restoring the alias or pinned version number.

    Repeating an undo changes nothing. To go further back, name a version.
    """
    with usage():
        result = current_client().rollout(name, "undo", **options)
    show_result(result, output, lambda: format_undo(name, result))


def format_undo(name: str, result: UndoneRollout) -> str:
    """Formats the result of a rollback."""
    old, new = result["from"], result["to"]
    if not result.get("nothingToDo"):
        return f"{name} is reverting from version {old} to version {new}"
    done = f"version {old} was already rolled back, and " if old != new else ""
    return f"nothing to do: {done}{name} is at version {new}\n{result['hint']}".strip()


@app.command()
def check(name: DeploymentArgument, output: OutputOption = Output.table) -> None:
    """Compare the new and current versions on ground truth.

    The new version is rolled back if it is significantly worse. A running platform also performs
    this check automatically.
    """
    result = current_client().check_rollout(name)
    show_result(result, output, lambda: _format_outcomes(result))


def _format_outcomes(result: RolloutOutcomes) -> str:
    counts = f"{result['new']:,} (new version), {result['current']:,} (current version)"
    lines = [result["worse"] or result["lacks"] or f"predictions with a known outcome: {counts}"]
    if (pending := result.get("pending")) and pending["count"]:
        due = f", the first until {format_short_time(pending['first'])}" if pending["first"] else ""
        lines.append(f"pending outcomes of the new version: {pending['count']:,}{due}")
    return "\n".join([*lines, *result.get("notes", ())])


def _format_status(data: RolloutStatus) -> str:
    lines = [
        f"{data['deployment']}: {data['phase'] or 'no status yet'}: {one_line(data['message'])}"
    ]
    lines += [f"Hint: {data['hint']}"] if data["hint"] else []
    lines += [f"Warning: {data['warning']}"] if "warning" in data else []
    if data["stages"]:
        rows = [
            [
                _stage_label(stage),
                stage["for"],
                format_short_time(stage["since"]),
                format_short_time(stage["until"]),
            ]
            for stage in data["stages"]
        ]
        lines += ["", *align_columns([["STAGE", "FOR", "SINCE", "UNTIL"], *rows])]
    if data["counts"]:
        names: Final = ("requests", "failed", "degraded", "late")
        rows = [
            [arm, *(f"{arm_counts[name]:,}" for name in names)]
            for arm, arm_counts in data["counts"].items()
        ]
        lines += ["", *align_columns([["VERSION", *map(str.upper, names)], *rows])]
    if data["outcomes"]:
        lines += ["", _format_outcomes(data["outcomes"])]
    return "\n".join(lines)


def _stage_label(stage: RolloutStage) -> str:
    return f"{stage['percent']:g}%" if stage["percent"] else stage["arm"]
