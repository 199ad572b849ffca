"""Plans an apply by comparing the current and desired resources, without side effects."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.chains import check_chains
from tondo.app.catalog.changes import CREATE, DELETE, MEANING, TEXT, UNCHANGED, Delete, Put
from tondo.app.catalog.default_slo import with_default_slo
from tondo.app.catalog.definitions import build_library
from tondo.app.catalog.dependents import dependencies_of, dependents_of
from tondo.app.catalog.experiment_status import has_stopped
from tondo.app.catalog.namespaces import STREAM, TABLE, defined_names
from tondo.app.catalog.resources import Resource, StoredResource, is_default_monitor
from tondo.app.catalog.results import (
    ChangeSet,
    ResourceChange,
)
from tondo.app.catalog.visibility import Visibility, list_dependents
from tondo.app.control.consequences import Consequences
from tondo.app.control.warnings.features import feature_warnings
from tondo.app.control.warnings.replaced_sources import retention_warnings, successor_warnings
from tondo.app.control.warnings.units import UnitCheck
from tondo.app.deployments.policy.checks import (
    check_experiments,
    check_fallbacks,
    check_rollouts,
    missing_rollout_warnings,
)
from tondo.app.errors import DefinitionError
from tondo.app.installation.table_size import TableSize
from tondo.app.quotas.policy.resources import check_limits, check_tiers, over_limit_warnings
from tondo.features.definitions.library import Library


@dataclass(frozen=True, slots=True)
class Change:
    """A change to one resource, with its consequences for other resources."""

    action: str
    kind: str
    name: str
    before: str = ""
    after: str = ""
    consequences: tuple[str, ...] = ()

    def data(self) -> ResourceChange:
        """Returns the change as a JSON-serializable dict."""
        return {
            "action": self.action,
            "kind": self.kind,
            "name": self.name,
            "before": self.before,
            "after": self.after,
            "consequences": list(self.consequences),
        }


@dataclass(frozen=True, slots=True)
class Plan:
    """The result of planning an apply.

    Attributes:
        changes: One entry per resource, including unchanged resources.
        writes: The catalog writes that carry out the changes.
        warnings: Problems that do not block the apply.
    """

    changes: tuple[Change, ...]
    writes: tuple[Put | Delete, ...]
    warnings: tuple[str, ...] = ()

    @property
    def empty(self) -> bool:
        """Whether the plan contains no writes."""
        return not self.writes

    def data(self) -> ChangeSet:
        """Returns the plan as a JSON-serializable dict, with counts per action."""
        counts = dict.fromkeys((CREATE, MEANING, TEXT, DELETE, UNCHANGED), 0)
        for change in self.changes:
            counts[change.action] += 1
        changes = [change.data() for change in self.changes]
        return {"changes": changes, "counts": counts, "warnings": list(self.warnings)}


def plan(
    current: Sequence[StoredResource],
    desired: Sequence[Resource],
    *,
    whole_projects: frozenset[str] = frozenset(),
    sizes: Mapping[str, TableSize] | None = None,
    replaced: Sequence[Resource] = (),
    caller: Identity | None = None,
) -> Plan:
    """Computes the changes needed to get from the ``current`` to the ``desired`` resources.

    Resources of ``whole_projects`` that are missing from ``desired`` are deleted. ``sizes``
    contains lake table sizes, used to estimate recomputation. ``replaced`` lists earlier
    definitions that feature services may pin. Resources hidden from ``caller`` never appear in the
    plan or its errors. Raises DefinitionError if the resulting state is inconsistent.
    """
    before = {stored.resource.address: stored for stored in current}
    applied = {address: stored.resource for address, stored in before.items()}
    new = {each.address: with_default_slo(each, applied.get(each.address)) for each in desired}
    deleted = {
        address: stored
        for address, stored in before.items()
        if address not in new
        and stored.resource.kind != "Run"
        and not is_default_monitor(stored.resource)
        and stored.resource.project in whole_projects
    }
    affected_addresses = new.keys() | deleted.keys()
    untouched = (s.resource for address, s in before.items() if address not in affected_addresses)
    after = [*untouched, *new.values()]
    stopped_experiments = {
        stored.resource.address for stored in current if _remains_stopped(stored, new)
    }
    active_resources = [
        resource for resource in after if resource.address not in stopped_experiments
    ]
    old_resources = [stored.resource for stored in current]
    visibility = Visibility(caller, old_resources)
    hidden = {each.address for each in old_resources if not visibility.includes(each)} - new.keys()
    _check_no_dependents([stored.resource for stored in deleted.values()], active_resources, hidden)
    library = _check_as_caller(after, stopped_experiments, [*replaced, *old_resources], hidden)
    check_limits(old_resources, after)
    check_tiers(old_resources, after)
    consequences = Consequences(after, sizes or {}, library, hidden)
    units = UnitCheck(old_resources, after)
    changes, writes = [], list[Put | Delete]()
    for address, resource in new.items():
        stored = before.get(address)
        previous = stored.resource if stored else None
        change = _plan_change(previous, resource, consequences, units.changes_values(address))
        changes.append(change)
        if change.action != UNCHANGED:
            writes.append(Put(resource, stored.version if stored else 0))
    for stored in deleted.values():
        resource = stored.resource
        changes.append(Change(DELETE, resource.kind, resource.name, resource.fingerprint))
        writes.append(Delete(resource.kind, resource.name, stored.version))
    visible = [r for r in after if r.kind == "Quota" or visibility.has_role(Role.VIEWER, r.project)]
    changed_resources = [write.resource for write in writes if isinstance(write, Put)]
    nonempty_tables = {table for table, size in (sizes or {}).items() if size.rows}
    warnings = (
        *successor_warnings(old_resources, after, nonempty_tables),
        *retention_warnings(old_resources, after, nonempty_tables),
        *consequences.warnings(new),
        *missing_rollout_warnings(after, new),
        *_duplicate_model_warnings(after, new, hidden),
        *units.warnings(hidden),
        *feature_warnings(new.values()),
        *over_limit_warnings(visible),
        *_shared_storage_warnings(
            changed_resources, [each for each in after if each.address not in hidden]
        ),
    )
    return Plan(tuple(changes), tuple(writes), warnings)


def _validate_resources(
    resources: Sequence[Resource], stopped: Collection[str], old_versions: Sequence[Resource]
) -> Library:
    """Validates the resources and returns their library. Raises DefinitionError on conflicts."""
    library = build_library(resources, old_versions)
    check_fallbacks(resources, library)
    check_chains(resources)
    check_rollouts(resources, library)
    check_experiments([each for each in resources if each.address not in stopped], library)
    return library


def _check_as_caller(
    resources: Sequence[Resource],
    stopped: Collection[str],
    old_versions: Sequence[Resource],
    hidden: Collection[str],
) -> Library:
    """Validates the resources without revealing hidden resources in error messages."""
    try:
        return _validate_resources(resources, stopped, old_versions)
    except DefinitionError:
        if not hidden:
            raise
    _validate_resources(_with_dependencies(resources, hidden), stopped, old_versions)
    raise DefinitionError(
        "this change would break a resource in another project that depends on it",
        "Add the new definition under a new name, or ask an operator which projects are affected.",
    )


def _with_dependencies(resources: Sequence[Resource], hidden: Collection[str]) -> list[Resource]:
    """Returns the visible resources and their transitive dependencies."""
    by_address = {each.address: each for each in resources}
    included = by_address.keys() - hidden
    visible = [by_address[address] for address in included]
    deployments = (r for r in resources if r.kind == "Deployment" and r.address in hidden)
    callers = [each for each in visible if each.kind in ("Chain", "Deployment")]
    included |= {each.address for each in deployments if dependents_of(each, callers)}
    stack = list(included)
    while stack:
        dependencies = (dependencies_of(by_address[stack.pop()]) & by_address.keys()) - included
        included |= dependencies
        stack += dependencies
    return [each for each in resources if each.address in included]


def _duplicate_model_warnings(
    resources: Sequence[Resource], touched: Collection[str], hidden: Collection[str]
) -> Iterator[str]:
    """Yields a warning if a changed deployment serves the same model name as another deployment."""
    by_model: dict[str, list[str]] = {}
    for deployment in sorted(
        (r for r in resources if r.kind == "Deployment"), key=lambda r: r.name
    ):
        by_model.setdefault(deployment.spec.get("model") or deployment.spec["family"], []).append(
            deployment.address
        )
    for model, addresses in by_model.items():
        if len(addresses) > 1 and any(address in touched for address in addresses):
            first, *others = (
                "a deployment in another project" if a in hidden else a for a in addresses
            )
            suffix = f" and {len(others) - 1:,} more" if others[1:] else ""
            yield (
                f"{others[0]}{suffix} will receive no requests: {first} also serves model {model} "
                "and takes precedence alphabetically. Set a unique spec.model on each deployment, "
                "or remove the duplicates."
            )


def _shared_storage_warnings(
    changed_resources: Sequence[Resource], resources: Sequence[Resource]
) -> Iterator[str]:
    """Yields warnings for new or changed sources that use another project's table or stream."""
    projects: dict[tuple[str, str], set[str]] = {}
    for source in (each for each in resources if each.kind == "Source" and each.project):
        for space, name in defined_names(source):
            projects.setdefault((space, name), set()).add(source.project)
    for source in (each for each in changed_resources if each.kind == "Source" and each.project):
        for space, name in defined_names(source):
            other_projects = sorted(projects[space, name] - {source.project})
            if space in (TABLE, STREAM) and other_projects:
                yield (
                    f"{source.address} shares the {space} {name} with project "
                    f"{', '.join(other_projects)}: each can read and change the other's rows. "
                    f"Rename the {space} to avoid this."
                )


def _remains_stopped(stored: StoredResource, new: Mapping[str, Resource]) -> bool:
    """Whether ``stored`` is a stopped experiment that the plan leaves unchanged."""
    resource = stored.resource
    return has_stopped(stored) and new.get(resource.address, resource).is_equivalent_to(resource)


def _check_no_dependents(
    deleted: Sequence[Resource], after: Sequence[Resource], hidden: Collection[str]
) -> None:
    for resource in deleted:
        if dependents := dependents_of(resource, after):
            raise DefinitionError(
                f"{resource.address} was removed from its project "
                f"but is still required by {list_dependents(dependents, hidden)}",
                "Restore the resource, or remove its dependents too.",
            )


def _plan_change(
    before: Resource | None, after: Resource, consequences: Consequences, has_new_units: bool
) -> Change:
    if before is None:
        effects = consequences.describe_create(after)
        return Change(CREATE, after.kind, after.name, "", after.fingerprint, effects)
    action, effects = UNCHANGED if before.is_identical_to(after) else TEXT, ()
    if before.project != after.project:
        effects = (f"moves from project {before.project!r} to {after.project!r}",)
    if not before.is_equivalent_to(after) or (has_new_units and action == TEXT):
        action, effects = MEANING, (*effects, *consequences.describe_update(before, after))
    return Change(action, after.kind, after.name, before.fingerprint, after.fingerprint, effects)


__all__ = [
    "CREATE",
    "DELETE",
    "MEANING",
    "TEXT",
    "UNCHANGED",
    "Change",
    "Plan",
    "plan",
]
