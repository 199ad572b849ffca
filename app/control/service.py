"""The control plane's commands, which perform all catalog and model registry writes.

Commands run in the control actor while the platform is up, and in the CLI process otherwise.
Arguments and results are JSON-serializable, so both modes share one interface.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from tondo.app.catalog.changes import Delete
from tondo.app.catalog.dependents import find_dependents
from tondo.app.catalog.deployment_status import progress_from_status, status_from_progress
from tondo.app.catalog.documents import (
    deserialize_resource,
    deserialize_status,
    serialize_resource,
    to_resource_document,
)
from tondo.app.catalog.experiment_status import (
    RUNNING,
    has_stopped,
    mark_stopped,
    stored_experiment_state,
    to_experiment_status,
)
from tondo.app.catalog.resources import (
    DEFINITIONS,
    Resource,
    Status,
    StatusCondition,
)
from tondo.app.catalog.results import (
    ChangeSet,
    ResourceDocument,
)
from tondo.app.catalog.run_status import save_run
from tondo.app.catalog.specs import DRIFT
from tondo.app.catalog.store import Catalog
from tondo.app.catalog.version_checks import FORCED
from tondo.app.catalog.view_versions import versions_in_use, view_version_consumers
from tondo.app.control.concurrent_changes import plan_against_catalog, reject_stale_plan
from tondo.app.control.plan import Plan
from tondo.app.control.rollbacks import read_undo_options, write_rollback
from tondo.app.errors import BadInput, Conflict
from tondo.app.governance.quotas import check_tiers
from tondo.app.installation.table_size import TableSize
from tondo.app.monitoring.quality import (
    ACTED_CONDITION,
    WAITED_CONDITION,
    WATCHING,
)
from tondo.app.serving.deployments import (
    ROLLOUT_ACTIONS,
    Rollback,
    check_node_pools,
    decide_undo,
    undo_result,
)
from tondo.features.values.naming import did_you_mean
from tondo.training.gallery import Gallery, from_data, to_data

if TYPE_CHECKING:
    from tondo.app.serving.deployments import UndoneRollout


KEY_KIND = "Key"
"""The kind used for API keys in the audit log. Keys are not catalog resources."""
TableSizesProvider = Callable[[], Mapping[str, TableSize]]


@dataclass(frozen=True)
class ControlService:
    """Implements the control plane's commands as public methods, dispatched by ``ask``."""

    catalog: Catalog
    gallery: Gallery
    sizes: TableSizesProvider
    _run_lock: threading.Lock = field(default_factory=threading.Lock, init=False, repr=False)

    def ask(self, command: str, arguments: Mapping[str, Any]) -> Any:
        """Runs one command and returns its result. Raises BadInput for an unknown command."""
        handler = None if command.startswith("_") else getattr(ControlService, command, None)
        if handler is None:
            raise BadInput(
                f"unknown command {command!r}",
                "Use the same Tondo version as the cluster.",
            )
        return handler(self, **arguments)

    def plan(
        self, resources: Sequence[Mapping[str, Any]], whole: Sequence[str], is_undo: bool = False
    ) -> ChangeSet:
        """Previews an apply. Pass the result's ``position`` to ``apply`` as ``planned_at``."""
        position = self.catalog.position()
        return {**self._plan(resources, whole, is_undo).data(), "position": position}

    def apply(
        self,
        resources: Sequence[Mapping[str, Any]],
        whole: Sequence[str],
        actor: str = "",
        planned_at: int | None = None,
        reason: str = "",
        is_undo: bool = False,
    ) -> ChangeSet:
        """Applies the resources atomically and returns the changes.

        Raises Conflict if any of the resources were modified after the catalog position
        ``planned_at``.
        """
        change_plan = self._plan(resources, whole, is_undo)
        if planned_at is not None:
            reject_stale_plan(self.catalog, change_plan, planned_at)
        self.catalog.write(change_plan.writes, actor, reason)
        return change_plan.data()

    def definitions(self) -> dict[str, Any]:
        """Returns all current and replaced feature definitions in serialized form.

        The ``readers`` key maps each view version to the resources that consume it.
        """
        return {
            "resources": [serialize_resource(s.resource) for s in self.catalog.list(*DEFINITIONS)],
            "replaced": [serialize_resource(each) for each in self.catalog.replaced("FeatureView")],
            "readers": view_version_consumers(
                self.catalog, versions_in_use(self.catalog, self.gallery)
            ),
        }

    def delete(self, kind: str, name: str, actor: str = "") -> ResourceDocument:
        """Deletes a resource. Raises Conflict if other resources depend on it."""
        return self.delete_all([(kind, name)], actor)[0]

    def delete_all(
        self, addresses: Sequence[tuple[str, str]], actor: str = "", reason: str = ""
    ) -> list[ResourceDocument]:
        """Atomically deletes resources, given as (kind, name) pairs.

        Raises Conflict if a remaining resource depends on any of them.
        """
        deleted_resources = [self.catalog.get(*address) for address in addresses]
        deleted_addresses = {stored.resource.address for stored in deleted_resources}
        active_resources = [s.resource for s in self.catalog.list() if not has_stopped(s)]
        remaining_resources = [
            resource for resource in active_resources if resource.address not in deleted_addresses
        ]
        for resource in (stored.resource for stored in deleted_resources):
            if dependents := find_dependents(resource, remaining_resources):
                message = f"{resource.address} is needed by {', '.join(dependents)}"
                raise Conflict(message, "Delete the dependent resources first.")
        check_tiers(
            active_resources, remaining_resources
        )  # deleting a Project resets its tier to the default
        check_node_pools(remaining_resources)
        deletes = [Delete(s.resource.kind, s.resource.name, s.version) for s in deleted_resources]
        self.catalog.write(deletes, actor, reason)
        return [to_resource_document(stored) for stored in deleted_resources]

    def create_version(self, draft: Mapping[str, Any]) -> dict[str, Any]:
        """Registers a model version and assigns it the next version number."""
        return to_data(self.gallery.create(from_data(draft)))

    def label_version(self, **change: Any) -> dict[str, Any]:
        """Sets or removes labels of a model version; see ``Gallery.label``."""
        return to_data(self.gallery.label(**change))

    def prune_versions(self, versions: Sequence[Sequence[Any]], actor: str = "") -> None:
        """Marks (family, version) pairs as pruned before their packages are deleted."""
        self.gallery.prune([(family, number) for family, number in versions], actor=actor)

    def restore_version(self, **version: Any) -> None:
        """Clears a model version's pruned flag; see ``Gallery.restore``."""
        self.gallery.restore(**version)

    def move_alias(self, **move: Any) -> dict[str, Any]:
        """Moves an alias by compare-and-set; see ``Gallery.move_alias``."""
        return to_data(self.gallery.move_alias(**move))

    def force_version(
        self, family: str, version: int, target: str, reason: str, actor: str = ""
    ) -> None:
        """Lets a version get the callers of an alias (``@NAME``) or a resource without a check."""
        data = {"order": f"version {version} on {target}", "reason": reason}
        self.catalog.note(
            "ModelFamily", family, FORCED, actor, data | {"version": version, "target": target}
        )

    def rollout(self, name: str, order: str, reason: str, actor: str = "") -> ResourceDocument:
        """Applies a manual command from ``ROLLOUT_ACTIONS`` to a deployment's rollout.

        Raises Conflict if no rollout is in a state that allows the command.
        """
        if order not in ROLLOUT_ACTIONS:
            raise BadInput(
                f"unknown rollout action: {order}", did_you_mean(order, ROLLOUT_ACTIONS, "actions")
            )
        attribution = f"by {actor or 'an unknown user'}" + (f": {reason}" if reason else "")

        def apply_command(status: Status, now: int) -> Status:
            return status_from_progress(
                ROLLOUT_ACTIONS[order](name, progress_from_status(status), attribution, now),
                now,
                status,
            )

        data = {"order": order, "reason": reason}
        return to_resource_document(
            self.catalog.order("Deployment", name, apply_command, actor, data)
        )

    def undo_rollout(
        self,
        name: str,
        reason: str,
        actor: str = "",
        from_version: int | None = None,
        to_version: int | None = None,
        kind: str = "Deployment",
    ) -> UndoneRollout:
        """Rolls back a deployment or an adapter, unless that was done; see ``decide_undo``."""
        with self.catalog.transaction():
            stored = self.catalog.get(kind, name)
            options = read_undo_options(self.catalog, self.gallery, stored)
            decision = decide_undo(options, from_version, to_version)
            if isinstance(decision, Rollback):
                write_rollback(self.catalog, self.gallery, stored, decision, actor, reason)
        return undo_result(decision)

    def end_experiment(
        self, name: str, why: str, data: Mapping[str, Any], actor: str = ""
    ) -> ResourceDocument:
        """Stops an experiment and records the decision (``data``) in the audit log."""

        def stop(status: Status, now: int) -> Status:
            return to_experiment_status(
                mark_stopped(stored_experiment_state(status), why, now), status, now
            )

        return to_resource_document(self.catalog.order("Experiment", name, stop, actor, data))

    def adapt_experiment(
        self, name: str, shares: Sequence[float], why: str, actor: str = ""
    ) -> ResourceDocument:
        """Sets new traffic fractions for a running experiment's arms."""

        def update_fractions(status: Status, now: int) -> Status:
            state = stored_experiment_state(status)
            if state.phase != RUNNING:
                raise Conflict(f"Experiment/{name} is not running", "Nothing was changed.")
            new_state = replace(state, adapted=(*state.adapted, (now, tuple(shares))))
            return to_experiment_status(new_state, status, now)

        data = {"order": "adapt", "reason": why}
        return to_resource_document(
            self.catalog.order("Experiment", name, update_fractions, actor, data)
        )

    def note(
        self, kind: str, name: str, action: str, what: str, actor: str = "", reason: str = ""
    ) -> None:
        """Adds an audit log entry for an action on an API key or a resource's alerts."""
        self.catalog.note(kind, name, action, actor, {"order": what, "reason": reason})

    def record_run(
        self, name: str, spec: Mapping[str, Any], status: Mapping[str, Any], project: str = ""
    ) -> ResourceDocument:
        """Creates or updates a training run and its status."""
        with self._run_lock:
            return to_resource_document(
                save_run(self.catalog, name, spec, deserialize_status(status), project)
            )

    def accept_run(self, name: str, spec: Mapping[str, Any], status: Mapping[str, Any]) -> None:
        """Records a newly submitted run, unless its job has already recorded it."""
        with self._run_lock:
            if self.catalog.find("Run", name) is None:
                save_run(self.catalog, name, spec, deserialize_status(status))

    def record_check(
        self, name: str, status: Mapping[str, Any], rules: Mapping[str, Sequence[Any]] | None = None
    ) -> ResourceDocument:
        """Saves the result of a monitor's latest check.

        ``rules`` maps each of the monitor's rules to a (triggered, reason) pair.
        """
        monitor, check_status = self.catalog.get("Monitor", name), deserialize_status(status)
        monitor_conditions = tuple(
            each.with_transition_time(monitor.status, check_status.detail["at"])
            for each in check_status.conditions
        )
        detail = {**monitor.status.detail, **check_status.detail}
        new_status = Status(monitor.generation, check_status.phase, monitor_conditions, detail)
        for rule, (was_triggered, reason) in (rules or {}).items():
            stored_rule = self.catalog.find("Rule", rule)
            if stored_rule is None:
                continue  # it was deleted during the check
            condition = StatusCondition(
                ACTED_CONDITION if was_triggered else WAITED_CONDITION,
                True,
                DRIFT,
                f"Monitor/{name}: {reason}",
            )
            conditions = stored_rule.status.merge_conditions(check_status.detail["at"], condition)
            self.catalog.set_status(
                "Rule", rule, Status(stored_rule.generation, WATCHING, conditions)
            )
        return to_resource_document(self.catalog.set_status("Monitor", name, new_status))

    def _plan(
        self, resources: Sequence[Mapping[str, Any]], whole_projects: Sequence[str], is_undo: bool
    ) -> Plan:
        desired_resources = [deserialize_resource(data) for data in resources]
        return plan_against_catalog(
            self.catalog,
            self.gallery,
            desired_resources,
            whole_projects,
            self.sizes(),
            is_undo=is_undo,
        )


def build_apply_arguments(resources: Sequence[Resource], whole: Sequence[str]) -> dict[str, Any]:
    """Serializes the arguments for the ``plan`` and ``apply`` commands."""
    return {
        "resources": [serialize_resource(resource) for resource in resources],
        "whole": list(whole),
    }
