"""The ``tondo plan``, ``diff``, ``apply`` and ``undo`` commands."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.catalog.kinds import parse_kind
from tondo.app.client.command_options import with_options
from tondo.app.client.next_hint import suggest_next_command
from tondo.app.client.session import current_client
from tondo.app.errors import TondoError, Usage, usage
from tondo.app.projects.apply.service.plan_text import format_fields, format_heading, format_totals
from tondo.app.terminal.findings import format_findings
from tondo.app.terminal.output import (
    Output,
    OutputOption,
    confirm,
    echo,
    print_note,
    show_result,
)
from tondo.features.findings import Finding
from tondo.features.findings.reporting import report_findings
from tondo.features.findings.results import read_findings

if TYPE_CHECKING:
    from tondo.app.catalog.results import (
        ChangeSet,
        ResourceChange,
        ResourceDiff,
    )

PathsArgument = Annotated[
    list[Path], typer.Argument(help="Project directories, or their Python or YAML files.")
]
AddressArgument = Annotated[
    list[str], typer.Argument(metavar="KIND/NAME", help="The resource; KIND NAME also works.")
]
YesOption = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]


def plan(paths: PathsArgument, output: OutputOption = Output.table) -> None:
    """Preview what tondo apply would change, and the consequences."""
    changes = current_client().plan(*paths)
    show_result(changes, output, lambda: format_plan(changes))


def diff(paths: PathsArgument, output: OutputOption = Output.table) -> None:
    """Compare the project files with the applied resources, by field.

    Exits with 0 if they match, 1 if they differ, and 2 on error.
    """
    with usage(TondoError):  # exit code 1 is reserved for differences
        changes = current_client().diff(*paths)
    show_result(changes, output, lambda: format_diff(changes["changes"], read_findings(changes)))
    if changes["changes"]:
        raise typer.Exit(1)


def apply(
    paths: PathsArgument,
    yes: YesOption = False,
    output: OutputOption = Output.table,
    planned_at: Annotated[
        int | None,
        typer.Option(
            metavar="POSITION",
            help="Fail if the affected resources have changed since this catalog position "
            "(from the JSON output of plan or diff).",
        ),
    ] = None,
) -> None:
    """Create, update or delete resources to match the project files."""
    change = current_client().change(*paths)
    report_findings(findings := read_findings(change.planned))
    if change.is_empty:
        reason = "there are no changes" if findings else "everything is already applied"
        show_result(
            change.planned,
            output,
            lambda: "\n".join([*format_findings(findings), f"nothing to do: {reason}"]),
        )
        suggest_next_command()
        return
    if not yes:
        (echo if output is Output.table else print_note)(format_plan(change.planned))
        confirm("Apply this?")
    result = change.apply(planned_at)
    show_result(result, output, lambda: format_plan(result) if yes else "applied")
    suggest_next_command()


@with_options("undo", without=("dry_run",))
def undo(
    address: AddressArgument,
    yes: YesOption = False,
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Restore a resource's earlier spec, or a deleted resource.

    The restored spec is validated as in tondo apply and saved as a new generation. Repeating an
    undo changes nothing: name a generation with --to to redo the change, or to go further back.
    """
    kind, name = parse_address(address)
    to = options["to"]
    preview = current_client().undo(kind, name, to, dry_run=True)
    generation = preview["generation"]
    if not preview["fields"]:
        message = f"{kind}/{name} already matches generation {generation}"
        if to is None:
            message = f"nothing to do: the last change of {kind}/{name} was already undone"
        show_result(preview, output, lambda: message)
        if to is None and generation > 1:
            print_note(f"To redo it: tondo undo {kind}/{name} --to {generation - 1}")
        return
    print_message = echo if output is Output.table else print_note
    print_message(format_diff(preview["fields"], read_findings(preview)))
    if not yes:
        confirm(f"Restore generation {generation}?")
    options["to"] = generation
    result = current_client().undo(kind, name, **options)
    show_result(result, output, lambda: f"{kind}/{name} restored to generation {generation}")
    print_note(
        "Update the project's files too, or the next tondo apply will overwrite this change."
    )
    if kind in ("FeatureView", "Source"):
        print_note("To update the online values now, run: tondo features repair")


def format_plan(planned: ChangeSet) -> str:
    """Formats a plan's changes, consequences, warnings and totals for the terminal."""
    lines = []
    for change in planned["changes"]:
        if change["action"] == "unchanged":
            continue
        lines.append(f"{format_heading(change)}{_format_fingerprints(change)}")
        lines += [f"    {consequence}" for consequence in change["consequences"]]
    lines += format_findings(read_findings(planned))
    return "\n".join([*lines, format_totals(planned["counts"])])


def format_diff(changes: Sequence[ResourceDiff], warnings: Sequence[Finding]) -> str:
    """Formats changes field by field, followed by the warnings."""
    lines = []
    for change in changes:
        lines.append(format_heading(change))
        lines += [f"    {line}" for line in format_fields(change)]
    lines += format_findings(warnings)
    return "\n".join(lines) or "no difference"


def _format_fingerprints(change: ResourceChange) -> str:
    return f"  {change['before']} -> {change['after']}" if change["action"] == "meaning" else ""


def parse_address(parts: Sequence[str]) -> tuple[str, str]:
    """Parses ``KIND/NAME`` or ``KIND NAME`` into a kind and a name. Raises Usage if invalid."""
    text = "/".join(parts)
    kind, slash, name = text.partition("/")
    if not (slash and kind and name) or name.count("/") > 1:
        raise Usage(
            f"invalid resource {text!r}: expected KIND/NAME",
            "Use a value such as Deployment/arrival_delay.",
        )
    with usage():
        return parse_kind(kind), name
