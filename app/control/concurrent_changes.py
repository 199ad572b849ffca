"""Prevents an apply from silently overwriting other users' changes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from tondo.app.access.roles import Identity
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.difference_text import format_differences
from tondo.app.catalog.differences import diff_resources
from tondo.app.catalog.history import CHANGE_ACTIONS, CREATE
from tondo.app.catalog.resources import Resource, is_same_except_origin
from tondo.app.catalog.specs import DeploymentSpec
from tondo.app.catalog.store import Catalog, CatalogEvent
from tondo.app.control.plan import Plan, plan
from tondo.app.errors import Conflict, DefinitionError, NotFound
from tondo.app.installation.table_size import TableSize
from tondo.app.times import format_time
from tondo.features.findings import Finding
from tondo.training.gallery import Gallery


def plan_against_catalog(
    catalog: Catalog,
    gallery: Gallery,
    desired: Sequence[Resource],
    whole_projects: Iterable[str],
    sizes: Mapping[str, TableSize],
    *,
    is_undo: bool = False,
    caller: Identity | None = None,
) -> Plan:
    """Plans the changes that bring the catalog to the ``desired`` state; see ``plan``.

    Also warns about changes that seem to come from a stale copy of the project, unless ``is_undo``
    is set.
    """
    change_plan = plan(
        catalog.list(),
        desired,
        whole_projects=frozenset(whole_projects),
        sizes=sizes,
        replaced=catalog.replaced("FeatureView"),
        caller=caller,
    )
    _check_pinned_versions(gallery, change_plan)
    if is_undo:
        return change_plan
    return replace(
        change_plan,
        warnings=(*change_plan.warnings, *_stale_copy_warnings(catalog, change_plan, desired)),
    )


def _check_pinned_versions(gallery: Gallery, change_plan: Plan) -> None:
    """Raises DefinitionError if a new or changed deployment pins a nonexistent version.

    The first version of a model may be deployed before it is trained.
    """
    for resource in (write.resource for write in change_plan.writes if isinstance(write, Put)):
        if resource.kind != "Deployment":
            continue
        spec = DeploymentSpec.model_validate(resource.spec)
        if isinstance(spec.reference, str):
            continue
        try:
            gallery.get(spec.family, spec.reference)
        except NotFound:
            if not (versions := gallery.list(spec.family)):
                continue
            latest_version = max(version.version for version in versions)
            raise DefinitionError(
                f"{resource.address} pins version {spec.reference} of {spec.family}, which does "
                "not exist",
                f"The latest version is {latest_version}. "
                f"List versions: tondo models list {spec.family}",
            ) from None


def reject_stale_plan(catalog: Catalog, change_plan: Plan, position: int) -> None:
    """Raises Conflict if a resource in the plan was modified after the event at ``position``."""
    lines = [
        line
        for write in change_plan.writes
        for line in _concurrent_changes(catalog, write, position)
    ]
    if lines:
        raise Conflict(
            "\n  ".join(["these resources were modified after the plan was created:", *lines]),
            "Update your files and review the plan again. Nothing was changed.",
        )


def _concurrent_changes(catalog: Catalog, write: Put | Delete, position: int) -> Iterator[str]:
    kind, name = _kind_and_name(write)
    events = [e for e in catalog.events(kind, name, after=position) if e.action in CHANGE_ACTIONS]
    first_change = next((e for e in events if e.was is not None or e.action == CREATE), None)
    stored_resource = catalog.find(kind, name)
    current_resource = None if stored_resource is None else stored_resource.resource
    if first_change is None or (
        current_resource
        and isinstance(write, Put)
        and is_same_except_origin(current_resource, write.resource)
    ):
        return
    fields = [
        difference.data()
        for difference in diff_resources(first_change.was, current_resource)
        if difference.field != "metadata.origin"
    ]
    if fields:
        yield f"{kind}/{name}: {_describe_event(events[-1])}"
        yield from (f"    {line}" for line in format_differences(fields))


def _stale_copy_warnings(
    catalog: Catalog, change_plan: Plan, desired_resources: Sequence[Resource]
) -> Iterator[Finding]:
    folders = {r.project: r.origin for r in desired_resources if r.kind == "Project"}
    for write in change_plan.writes:
        kind, name = _kind_and_name(write)
        stored_resource = catalog.find(kind, name)
        if (
            isinstance(write, Put)
            and stored_resource
            and is_same_except_origin(stored_resource.resource, write.resource)
        ):
            continue
        events = [e for e in catalog.events(kind, name) if e.action in CHANGE_ACTIONS]
        if isinstance(write, Put):
            reversions = [
                e for e in events if e.was and is_same_except_origin(e.was, write.resource)
            ]
            if reversions:
                yield Finding(
                    "stale-project",
                    f"{kind}/{name} reverts to its state before {_describe_event(reversions[-1])}",
                    subject=f"{kind}/{name}",
                )
        elif stored_resource is not None and stored_resource.resource.origin:
            resource = stored_resource.resource
            if not Path(resource.origin).is_relative_to(folders[resource.project]):
                location = f"{resource.origin}, which is not in this copy of the project"
                yield Finding(
                    "stale-project",
                    f"{kind}/{name} will be deleted, but {_describe_event(events[-1])} "
                    f"from {location}",
                    subject=f"{kind}/{name}",
                )


def _describe_event(event: CatalogEvent) -> str:
    timestamp = format_time(event.at)[:19].replace("T", " ")
    return f"{event.actor or 'someone'} {event.action}d it on {timestamp}Z"


def _kind_and_name(write: Put | Delete) -> tuple[str, str]:
    if isinstance(write, Put):
        return write.resource.kind, write.resource.name
    return write.kind, write.name
