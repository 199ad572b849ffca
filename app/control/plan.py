"""Plans an apply by comparing the current and desired resources, without side effects."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import cache

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.automation_rights import check_stored_automation
from tondo.app.catalog.chains import check_chains
from tondo.app.catalog.changes import CREATE, DELETE, MEANING, TEXT, UNCHANGED, Delete, Put
from tondo.app.catalog.default_slo import with_default_slo
from tondo.app.catalog.definitions import build_library, build_unchecked_library
from tondo.app.catalog.dependents import find_dependencies, find_dependents
from tondo.app.catalog.derivations import check_refresh_schedules
from tondo.app.catalog.experiment_status import has_stopped
from tondo.app.catalog.language_models import check_language_models
from tondo.app.catalog.resources import Resource, StoredResource, is_default_monitor
from tondo.app.catalog.results import (
    ChangeSet,
    ResourceChange,
)
from tondo.app.catalog.schedule_order import check_schedule_order
from tondo.app.catalog.visibility import Visibility, format_dependents
from tondo.app.control.consequences import ImpactAnalyzer
from tondo.app.control.plan_checks import PlannedState, check_plan
from tondo.app.control.source_checks import check_new_sources
from tondo.app.control.warnings.units import UnitChecker
from tondo.app.errors import DefinitionError
from tondo.app.governance.quotas import check_limits, check_replica_quotas, check_tiers
from tondo.app.installation.table_size import TableSize
from tondo.app.serving.deployments import (
    check_experiments,
    check_fallbacks,
    check_node_pools,
    check_rollouts,
)
from tondo.features.definitions.library import Library
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings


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
        warnings: The findings. Those that are errors stop the apply.
    """

    changes: tuple[Change, ...]
    writes: tuple[Put | Delete, ...]
    warnings: tuple[Finding, ...] = ()

    def data(self) -> ChangeSet:
        """Returns the plan as a JSON-serializable dict, with counts per action."""
        counts = dict.fromkeys((CREATE, MEANING, TEXT, DELETE, UNCHANGED), 0)
        for change in self.changes:
            counts[change.action] += 1
        changes = [change.data() for change in self.changes]
        data: ChangeSet = {"changes": changes, "counts": counts, "findings": []}
        return with_findings(data, self.warnings)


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
    stored_by_address = {stored.resource.address: stored for stored in current}
    applied_by_address = {address: stored.resource for address, stored in stored_by_address.items()}
    desired_by_address = {
        each.address: with_default_slo(each, applied_by_address.get(each.address))
        for each in desired
    }
    deleted_by_address = {
        address: stored
        for address, stored in stored_by_address.items()
        if address not in desired_by_address
        and stored.resource.kind != "Run"
        and not is_default_monitor(stored.resource)
        and stored.resource.project in whole_projects
    }
    affected_addresses = desired_by_address.keys() | deleted_by_address.keys()
    untouched_resources = (
        s.resource for address, s in stored_by_address.items() if address not in affected_addresses
    )
    new_resources = [*untouched_resources, *desired_by_address.values()]
    old_resources = [stored.resource for stored in current]
    visibility = Visibility(caller, old_resources)
    hidden_addresses = {
        each.address for each in old_resources if not visibility.is_visible(each)
    } - desired_by_address.keys()
    library = _check_change(
        current, desired_by_address, deleted_by_address, new_resources, replaced, hidden_addresses
    )
    old_library = cache(lambda: build_unchecked_library(old_resources, replaced))
    consequences = ImpactAnalyzer(
        new_resources, sizes or {}, library, hidden_addresses, old_library
    )
    unit_check = UnitChecker(old_resources, new_resources)
    changes, writes = _list_changes(
        stored_by_address, desired_by_address, deleted_by_address, consequences, unit_check
    )
    state = PlannedState(
        old=old_resources,
        new=new_resources,
        desired=desired_by_address,
        changed=[write.resource for write in writes if isinstance(write, Put)],
        visible=[
            r
            for r in new_resources
            if r.kind == "Quota" or visibility.has_role(Role.VIEWER, r.project)
        ],
        hidden=hidden_addresses,
        nonempty_tables={table for table, size in (sizes or {}).items() if size.rows},
        impact=consequences,
        units=unit_check,
    )
    check_new_sources(applied_by_address, state.changed)
    # One that has lost its rights is refused when it runs, and does not block other changes.
    check_stored_automation(state.changed, new_resources)
    return Plan(tuple(changes), tuple(writes), tuple(check_plan(state)))


def _check_change(
    current: Sequence[StoredResource],
    desired_by_address: Mapping[str, Resource],
    deleted_by_address: Mapping[str, StoredResource],
    new_resources: Sequence[Resource],
    replaced: Sequence[Resource],
    hidden_addresses: set[str],
) -> Library:
    """Refuses a change that is inconsistent or exceeds a quota. Returns the new definitions."""
    old_resources = [stored.resource for stored in current]
    stopped_experiments = {
        stored.resource.address
        for stored in current
        if _remains_stopped(stored, desired_by_address)
    }
    active_resources = [
        resource for resource in new_resources if resource.address not in stopped_experiments
    ]
    _check_no_dependents(
        [stored.resource for stored in deleted_by_address.values()],
        active_resources,
        hidden_addresses,
    )
    library = _check_as_caller(
        new_resources, stopped_experiments, [*replaced, *old_resources], hidden_addresses
    )
    check_limits(old_resources, new_resources)
    check_tiers(old_resources, new_resources)
    check_replica_quotas(old_resources, new_resources)
    return library


def _list_changes(
    stored_by_address: Mapping[str, StoredResource],
    desired_by_address: Mapping[str, Resource],
    deleted_by_address: Mapping[str, StoredResource],
    consequences: ImpactAnalyzer,
    unit_check: UnitChecker,
) -> tuple[list[Change], list[Put | Delete]]:
    changes, writes = [], list[Put | Delete]()
    for address, resource in desired_by_address.items():
        stored = stored_by_address.get(address)
        old_resource = stored.resource if stored else None
        change = _plan_change(
            old_resource, resource, consequences, unit_check.changes_values(address)
        )
        changes.append(change)
        if change.action != UNCHANGED:
            writes.append(Put(resource, stored.version if stored else 0))
    for stored in deleted_by_address.values():
        resource = stored.resource
        changes.append(Change(DELETE, resource.kind, resource.name, resource.fingerprint))
        writes.append(Delete(resource.kind, resource.name, stored.version))
    return changes, writes


def _validate_resources(
    resources: Sequence[Resource],
    stopped_experiments: Collection[str],
    old_versions: Sequence[Resource],
) -> Library:
    """Validates the resources and returns their library. Raises DefinitionError on conflicts."""
    library = build_library(resources, old_versions)
    check_fallbacks(resources, library)
    check_chains(resources)
    check_language_models(resources)
    check_refresh_schedules(resources, library)
    check_schedule_order(resources)
    check_rollouts(resources, library)
    check_node_pools(resources)
    check_experiments(
        [each for each in resources if each.address not in stopped_experiments], library
    )
    return library


def _check_as_caller(
    resources: Sequence[Resource],
    stopped_experiments: Collection[str],
    old_versions: Sequence[Resource],
    hidden_addresses: Collection[str],
) -> Library:
    """Validates the resources without revealing hidden resources in error messages."""
    try:
        return _validate_resources(resources, stopped_experiments, old_versions)
    except DefinitionError:
        if not hidden_addresses:
            raise
    _validate_resources(
        _with_dependencies(resources, hidden_addresses), stopped_experiments, old_versions
    )
    raise DefinitionError(
        "this change would break a resource in another project that depends on it",
        "Add the new definition under a new name, or ask an operator which projects are affected.",
    )


def _with_dependencies(
    resources: Sequence[Resource], hidden_addresses: Collection[str]
) -> list[Resource]:
    """Returns the visible resources and their transitive dependencies."""
    resources_by_address = {each.address: each for each in resources}
    included_addresses = resources_by_address.keys() - hidden_addresses
    included_addresses |= {r.address for r in resources if r.kind == "LanguageModel"}  # for all
    visible_resources = [resources_by_address[address] for address in included_addresses]
    deployments = (r for r in resources if r.kind == "Deployment" and r.address in hidden_addresses)
    callers = [each for each in visible_resources if each.kind in ("Chain", "Deployment")]
    included_addresses |= {each.address for each in deployments if find_dependents(each, callers)}
    included = [resources_by_address[address] for address in included_addresses]
    included_addresses |= {each.address for each in find_dependencies(included, resources)}
    return [each for each in resources if each.address in included_addresses]


def _remains_stopped(stored: StoredResource, desired_by_address: Mapping[str, Resource]) -> bool:
    """Whether ``stored`` is a stopped experiment that the plan leaves unchanged."""
    resource = stored.resource
    return has_stopped(stored) and desired_by_address.get(
        resource.address, resource
    ).is_equivalent_to(resource)


def _check_no_dependents(
    deleted_resources: Sequence[Resource],
    remaining_resources: Sequence[Resource],
    hidden_addresses: Collection[str],
) -> None:
    for resource in deleted_resources:
        if dependents := find_dependents(resource, remaining_resources):
            raise DefinitionError(
                f"{resource.address} was removed from its project "
                f"but is still required by {format_dependents(dependents, hidden_addresses)}",
                "Restore the resource, or remove its dependents too.",
            )


def _plan_change(
    old_resource: Resource | None,
    new_resource: Resource,
    consequences: ImpactAnalyzer,
    has_new_units: bool,
) -> Change:
    if old_resource is None:
        effects = consequences.describe_create(new_resource)
        return Change(
            CREATE, new_resource.kind, new_resource.name, "", new_resource.fingerprint, effects
        )
    action, effects = UNCHANGED if old_resource.is_identical_to(new_resource) else TEXT, ()
    if old_resource.project != new_resource.project:
        effects = (f"moves from project {old_resource.project!r} to {new_resource.project!r}",)
    if not old_resource.is_equivalent_to(new_resource) or (has_new_units and action == TEXT):
        action, effects = (
            MEANING,
            (*effects, *consequences.describe_update(old_resource, new_resource)),
        )
    return Change(
        action,
        new_resource.kind,
        new_resource.name,
        old_resource.fingerprint,
        new_resource.fingerprint,
        effects,
    )
