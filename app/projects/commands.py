"""``tondo plan, diff, apply, undo``."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.catalog.kinds import kind_of
from tondo.app.client.next_hint import show_next
from tondo.app.client.session import here
from tondo.app.errors import TondoError, Usage, usage
from tondo.app.terminal.output import (
    Output,
    OutputOption,
    confirm,
    note,
    say,
    show_one,
)

if TYPE_CHECKING:
    from tondo.app.catalog.results import (
        ChangeSet,
        ResourceAction,
        ResourceChange,
        ResourceDiff,
    )

_MARKS = {"create": "+", "meaning": "~", "text": "=", "delete": "-", "unchanged": " "}
_MEANS = {
    "create": "new",
    "meaning": "new meaning",
    "text": "new text, same meaning",
    "delete": "no longer in its project",
    "unchanged": "unchanged",
}

Paths = Annotated[
    list[Path], typer.Argument(help="Project directories, or their Python or YAML files.")
]
Address = Annotated[
    list[str], typer.Argument(metavar="KIND/NAME", help="The resource; KIND NAME also works.")
]
YesOption = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]


def plan(paths: Paths, output: OutputOption = Output.table) -> None:
    """Show what apply would change, and the consequences."""
    planned = here().plan(*paths)
    show_one(planned, output, lambda: plan_text(planned))


def diff(paths: Paths, output: OutputOption = Output.table) -> None:
    """Show field by field what apply would change.

    Exits with 0 if there is no difference, with 1 if there is one, and with 2 on an error.
    """
    with usage(TondoError):  # 1 has another meaning here
        changes = here().diff(*paths)
    show_one(changes, output, lambda: diff_text(changes["changes"], changes["warnings"]))
    if changes["changes"]:
        raise typer.Exit(1)


def apply(
    paths: Paths,
    yes: YesOption = False,
    output: OutputOption = Output.table,
    planned_at: Annotated[
        int | None,
        typer.Option(
            metavar="POSITION",
            help="Refuse if others changed the same resources since the plan or diff with this "
            "position (see its JSON).",
        ),
    ] = None,
) -> None:
    """Apply the definitions and resources of projects."""
    change = here().change(*paths)
    if change.is_empty:
        lines = [f"! {warning}" for warning in change.planned["warnings"]]
        why = "there are no changes" if lines else "everything is applied already"
        show_one(change.planned, output, lambda: "\n".join([*lines, f"nothing to do: {why}"]))
        show_next()
        return
    if not yes:
        (say if output is Output.table else note)(plan_text(change.planned))
        confirm("Apply this?")
    done = change.apply(planned_at)
    show_one(done, output, lambda: plan_text(done) if yes else "applied")
    show_next()


def undo(
    address: Address,
    to: Annotated[
        int | None,
        typer.Option(min=1, metavar="GENERATION", help="Default: the one before the current."),
    ] = None,
    reason: Annotated[str, typer.Option(help="Why, for the record.")] = "",
    yes: YesOption = False,
    output: OutputOption = Output.table,
) -> None:
    """Bring back the earlier spec of a resource, or a deleted resource.

    The spec becomes a new generation, after the same checks as with apply.
    """
    kind, name = parse_address(address)
    planned = here().undo(kind, name, to, dry_run=True)
    generation = planned["generation"]
    if not planned["fields"]:
        same = f"{kind}/{name} is as in generation {generation} already"
        show_one(planned, output, lambda: same)
        return
    show = say if output is Output.table else note
    show(diff_text(planned["fields"], planned["warnings"]))
    if not yes:
        confirm(f"Bring back generation {generation}?")
    done = here().undo(kind, name, generation, reason)
    show_one(done, output, lambda: f"{kind}/{name} is as in generation {generation} again")
    note("Change the project's files too: the next tondo apply brings back what they say.")


def plan_text(planned: ChangeSet) -> str:
    """A plan as text: the changes with their consequences, then the counts."""
    lines = []
    for change in planned["changes"]:
        if change["action"] == "unchanged":
            continue
        lines.append(f"{_heading(change)}{_prints(change)}")
        lines += [f"    {consequence}" for consequence in change["consequences"]]
    counts = planned["counts"]
    shown = [f"{n} {_COUNTED[action]}" for action, n in counts.items() if n]
    lines += [f"! {warning}" for warning in planned["warnings"]]
    return "\n".join([*lines, ", ".join(shown) or "nothing to apply"])


def diff_text(changes: Sequence[ResourceDiff], warnings: Sequence[str]) -> str:
    """Changes with their fields as text."""
    from tondo.app.catalog.differences import difference_lines

    lines = []
    for change in changes:
        lines.append(_heading(change))
        if change["action"] != "delete":
            lines += [f"    {line}" for line in difference_lines(change["fields"])]
        lines += [f"    through {part}" for part in change["parts"]]
    lines += [f"! {warning}" for warning in warnings]
    return "\n".join(lines) or "no difference"


def _heading(change: ResourceAction) -> str:
    mark, means = _MARKS[change["action"]], _MEANS[change["action"]]
    return f"{mark} {change['kind']}/{change['name']}  {means}"


_COUNTED = {
    "create": "to create",
    "meaning": "with a new meaning",
    "text": "with new text",
    "delete": "to delete",
    "unchanged": "unchanged",
}


def _prints(change: ResourceChange) -> str:
    return f"  {change['before']} -> {change['after']}" if change["action"] == "meaning" else ""


def parse_address(parts: Sequence[str]) -> tuple[str, str]:
    """The kind and name in ``KIND/NAME`` or ``KIND NAME``. Raises Usage."""
    text = "/".join(parts)
    kind, slash, name = text.partition("/")
    if not (slash and kind and name) or name.count("/") > 1:
        raise Usage(f"{text!r} is not KIND/NAME", "Write for example Deployment/arrival_delay.")
    with usage():
        return kind_of(kind), name
