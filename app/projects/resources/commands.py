"""The ``tondo get``, ``describe``, ``delete``, ``wait`` and ``why`` commands."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from textwrap import indent
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.catalog.kinds import KINDS, parse_kind
from tondo.app.client.session import current_client
from tondo.app.errors import usage
from tondo.app.projects.apply import AddressArgument, YesOption, parse_address
from tondo.app.terminal.output import (
    Columns,
    Output,
    OutputOption,
    confirm,
    echo,
    show_list,
    show_result,
)
from tondo.app.terminal.text import format_short_time, format_yaml, one_line

if TYPE_CHECKING:
    from tondo.app.catalog.results import (
        ResourceDocument,
        ResourceEvent,
    )
    from tondo.app.projects.resources.results import ResourceDetails, ResourceExplanation


KindArgument = Annotated[str, typer.Argument(help=f"One of {', '.join(KINDS)}.")]


def get(
    kind: KindArgument,
    name: Annotated[str | None, typer.Argument(help="Show only this resource.")] = None,
    output: OutputOption = Output.table,
) -> None:
    """List resources of a kind, or show one by name."""
    with usage():
        canonical_kind = parse_kind(kind)
    documents = (
        current_client().resources(canonical_kind)
        if name is None
        else [_without_events(current_client().resource(canonical_kind, name))]
    )
    if name is not None and output is not Output.table:
        show_result(documents[0], output, str)
        return
    columns: Columns[ResourceDocument] = {
        "NAME": lambda d: d["metadata"]["name"],
        "PROJECT": lambda d: d["metadata"]["project"],
        "OWNER": lambda d: d["metadata"]["owner"],
        "GENERATION": lambda d: d["metadata"]["generation"],
        "FINGERPRINT": lambda d: d["metadata"]["fingerprint"],
        "PHASE": lambda d: d["status"]["phase"] or "-",
        **_EXTRA_COLUMNS.get(canonical_kind, {}),
    }
    show_list(
        documents,
        columns,
        output,
        none=f"No {canonical_kind} resources found. Apply one: tondo apply PATH",
    )


_EXTRA_COLUMNS: Mapping[str, Columns[Any]] = {
    "Schedule": {
        "NEXT": lambda d: format_short_time(d["status"].get("next")),
        "LAST RUN": lambda d: d["status"].get("lastResult"),
        "AFTER": lambda d: ", ".join(d["status"].get("after", ())) or None,
        "WAITS FOR": lambda d: ", ".join(d["status"].get("waitsFor", ())) or None,
    }
}


def describe(address: AddressArgument, output: OutputOption = Output.table) -> None:
    """Show a resource with its status and history."""
    kind, name = parse_address(address)
    resource = current_client().resource(kind, name)
    show_result(resource, output, lambda: _format_description(resource))


def delete(
    address: AddressArgument,
    yes: YesOption = False,
) -> None:
    """Remove a resource from the catalog."""
    kind, name = parse_address(address)
    current_client().resource(kind, name)
    if not yes:
        confirm(f"Delete {kind}/{name}?")
    current_client().delete(kind, name)
    echo(f"{kind}/{name} is deleted")


def wait(
    address: AddressArgument,
    condition: Annotated[
        str,
        typer.Option("--for", metavar="CONDITION", help="A phase or condition: Ready, Deleted, …"),
    ],
    timeout: Annotated[float, typer.Option(min=0, help="The timeout in seconds.")] = 60.0,
) -> None:
    """Wait until a resource reaches a phase or condition."""
    from tondo.app.projects.resources.service.waiting import (
        DELETED,
        wait_for_condition,
        wait_until_deleted,
    )

    kind, name = parse_address(address)
    fetch_resource = partial(current_client().resource, kind, name)
    if condition.lower() == DELETED:
        fetch_status = current_client().status if kind == "Deployment" else list
        wait_until_deleted(fetch_resource, fetch_status, timeout)
    else:
        wait_for_condition(fetch_resource, condition, timeout)
    echo(f"{kind}/{name} is {condition}")


def why(address: AddressArgument, output: OutputOption = Output.table) -> None:
    """Explain the state of a resource."""
    kind, name = parse_address(address)
    resource = current_client().resource(kind, name)
    recent_events = resource["events"][-10:]
    data: ResourceExplanation = {
        "kind": kind,
        "name": name,
        "status": resource["status"],
        "events": recent_events,
    }
    show_result(data, output, lambda: _format_explanation(data))


def _without_events(resource: ResourceDetails) -> ResourceDocument:
    """Returns the resource document without its event history."""
    return {
        "apiVersion": resource["apiVersion"],
        "kind": resource["kind"],
        "metadata": resource["metadata"],
        "spec": resource["spec"],
        "status": resource["status"],
    }


def _format_description(resource: ResourceDetails) -> str:
    return f"{format_yaml(_without_events(resource))}\n{_format_history(resource['events'])}"


def _format_explanation(explanation: ResourceExplanation) -> str:
    status = explanation["status"]
    lines = [
        f"{explanation['kind']}/{explanation['name']}: "
        f"{status['phase'] or _missing_status_text(explanation['kind'], explanation['name'])}"
    ]
    for condition in status["conditions"]:
        state = "true" if condition["status"] else "false"
        lines.append(
            f"  {condition['type']} is {state} since "
            f"{format_short_time(condition['lastTransitionTime'])}"
        )
        lines += [indent(condition["message"], "    ")] if condition["message"] else []
        if condition["operatorMessage"]:
            lines.append(indent(f"For the operator: {condition['operatorMessage']}", "    "))
        lines += [f"    Hint: {condition['hint']}"] if condition["hint"] else []
    return "\n".join([*lines, _format_history(explanation["events"])])


def _missing_status_text(kind: str, name: str) -> str:
    if kind == "Monitor":  # the first check may be a day away
        return f"not checked yet. To check it now, run: tondo monitor check {name}"
    if kind in ("Adapter", "Deployment", "LanguageModel", "Rule", "Schedule"):
        return (
            "no status yet. The platform must be running to reconcile this resource. Run: tondo up"
        )
    return "applied"


def _format_history(events: Sequence[ResourceEvent]) -> str:
    from tondo.app.catalog.difference_text import format_differences

    lines = ["history:"]
    for event in events:
        summary = one_line(_format_event(event))
        lines.append(f"  {format_short_time(event['at'])}  {event['action']}  {summary}")
        lines += [f"      {line}" for line in format_differences(event.get("fields", ()))]
    return "\n".join(lines)


def _format_event(event: ResourceEvent) -> str:
    if event["action"] == "phase":
        return f"{event['from'] or 'nothing'} -> {event['to']}"
    reason = f": {event['reason']}" if event.get("reason") else ""
    summary = event.get("order") or f"generation {event['generation']}"
    return f"{summary} by {event['actor'] or 'unknown'}{reason}"
