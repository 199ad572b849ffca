"""Finds which schedules run after which: by their ``after``, and by the lineage of their data."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from graphlib import CycleError, TopologicalSorter

from tondo.app.catalog.dependents import direct_dependencies
from tondo.app.catalog.derivations import derived_sources
from tondo.app.catalog.resources import DEFINITIONS, Resource
from tondo.app.catalog.served_models import served_models
from tondo.app.errors import DefinitionError
from tondo.features.definitions.sources import Source

ORDER_KINDS = (*DEFINITIONS, "Chain", "Deployment", "ModelFamily", "Schedule")
"""The kinds of resources that the order depends on."""


def schedule_order(resources: Collection[Resource]) -> dict[str, list[str]]:
    """Maps each schedule's name to those that it runs after.

    Lineage can form a circle, as when a model reads its own predictions. Those then come last.
    """
    by_address = {each.address: each for each in resources}
    schedules = sorted((each for each in resources if each.kind == "Schedule"), key=_precedence)
    writers, deployments = defaultdict[str, list[str]](list), served_models(resources)
    for schedule in schedules:
        for output in _outputs(schedule, by_address):
            writers[output].append(schedule.name)
    order = {each.name: [*each.spec.get("after", ())] for each in schedules}
    for schedule in schedules:
        inputs = _inputs(schedule, by_address, deployments)
        for name in sorted({name for each in inputs for name in writers.get(each, ())}):
            if name not in order[schedule.name] and not _follows(order, name, schedule.name):
                order[schedule.name].append(name)
    return order


def check_schedule_order(resources: Collection[Resource]) -> None:
    """Raises DefinitionError for missing code, an unknown name in ``after``, or a circle."""
    order = {r.name: r.spec.get("after", ()) for r in resources if r.kind == "Schedule"}
    for name, missing in ((n, m) for n, after in order.items() for m in after if m not in order):
        raise DefinitionError(
            f"Schedule/{name} runs after Schedule/{missing}, which does not exist",
            "Check the name, or apply both schedules together.",
        )
    for schedule in (r for r in resources if r.spec.get("run") and "code" not in r.spec):
        raise DefinitionError(
            f"{schedule.address} has no code for {schedule.spec['run']}",
            "Run tondo apply on the schedule's file, which sends the function with it.",
        )
    try:
        TopologicalSorter(order).prepare()
    except CycleError as error:
        raise DefinitionError(
            f"these schedules would wait for each other: {', '.join(error.args[1][1:])}",
            "Remove one of them from the after field of the next.",
        ) from None


def _precedence(schedule: Resource) -> tuple[bool, str]:
    return not schedule.spec.get("predict"), schedule.name


def _follows(order: Mapping[str, list[str]], later: str, earlier: str) -> bool:
    seen, pending = set[str](), [later]
    while pending and earlier not in seen:
        seen.add(name := pending.pop())
        pending += (each for each in order.get(name, ()) if each not in seen)
    return earlier in seen


def _outputs(schedule: Resource, by_address: Mapping[str, Resource]) -> list[str]:
    """Returns the tables that a schedule writes, or the address of the family that it promotes."""
    spec = schedule.spec
    if spec.get("promote"):
        return [f"ModelFamily/{spec['family']}"]
    resource = by_address.get(f"Source/{spec.get('source')}")
    if resource and isinstance(source := resource.definition, Source):
        return [each.table for each in derived_sources([source])]
    return [spec["out"]] if spec.get("out") else []


def _inputs(
    schedule: Resource, by_address: Mapping[str, Resource], deployments: Mapping[str, Resource]
) -> Iterator[str]:
    spine, written = schedule.spec.get("spine"), _outputs(schedule, by_address)
    pending = {each for each in direct_dependencies(schedule) if not each.startswith("Schedule/")}
    if spine:
        yield spine
    seen = set[str]()
    while pending:
        seen.add(address := pending.pop())
        if (resource := by_address.get(address)) is None:
            continue
        if resource.kind == "Chain":
            parts = (deployments.get(part["model"]) for part in resource.spec["parts"])
            pending |= {each.address for each in parts if each} - seen
        pending |= direct_dependencies(resource) - seen
        name = resource.spec["definition"]["table"] if resource.kind == "Source" else address
        if name not in written:
            yield name
