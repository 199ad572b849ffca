"""The control plane's commands, through which every change to the catalog and Gallery goes.

One process runs them: the control actor while the platform is up, else the command line itself.
Arguments and results are JSON-able data, so that the call is the same in both cases.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.dependents import dependents_of
from tondo.app.catalog.deployment_status import progress_of, status_of
from tondo.app.catalog.documents import document_of, resource_data, resource_from, status_from
from tondo.app.catalog.experiment_status import (
    RUNNING,
    course_of,
    has_stopped,
    status_of_course,
    stopped,
)
from tondo.app.catalog.resources import DEFINITIONS, Condition, Resource, Status
from tondo.app.catalog.results import (
    ChangeSet,
    ResourceDocument,
)
from tondo.app.catalog.run_status import record
from tondo.app.catalog.specs import DRIFT, DeploymentSpec
from tondo.app.catalog.store import Catalog
from tondo.app.catalog.view_versions import readers_in
from tondo.app.control.others_changes import plan_in, refuse_overtaken
from tondo.app.control.plan import Plan
from tondo.app.deployments.policy.state_machine import ORDERS
from tondo.app.errors import BadInput, Conflict
from tondo.app.installation.table_size import TableSize
from tondo.app.monitoring.policy.retraining import ACTED, WAITED, WATCHING
from tondo.app.quotas.policy.resources import check_tiers
from tondo.features.values.naming import did_you_mean
from tondo.training.gallery import Gallery, from_data, to_data

if TYPE_CHECKING:
    from tondo.app.deployments.results import UndoneRollout


KEY = "Key"
"""The kind of an API key in the record of changes; the catalog has no such resources."""
Sizes = Callable[[], Mapping[str, TableSize]]


@dataclass(frozen=True)
class ControlService:
    """Runs commands by name: those are its other public methods."""

    catalog: Catalog
    gallery: Gallery
    sizes: Sizes
    _recording_run: threading.Lock = field(default_factory=threading.Lock, init=False, repr=False)

    def ask(self, command: str, arguments: Mapping[str, Any]) -> Any:
        """Runs one command and returns its result. Raises BadInput for an unknown command."""
        handler = None if command.startswith("_") else getattr(ControlService, command, None)
        if handler is None:
            raise BadInput(
                f"there is no command {command!r}",
                "Use the version of Tondo that the cluster runs.",
            )
        return handler(self, **arguments)

    def plan(
        self, resources: Sequence[Mapping[str, Any]], whole: Sequence[str], is_undo: bool = False
    ) -> ChangeSet:
        """What applying the resources would change; ``position`` is for ``apply``."""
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
        """Applies the resources, all or none; returns what changed.

        Raises Conflict if others changed the same resources since the plan with the position
        ``planned_at``.
        """
        planned = self._plan(resources, whole, is_undo)
        if planned_at is not None:
            refuse_overtaken(self.catalog, planned, planned_at)
        self.catalog.write(planned.writes, actor, reason)
        return planned.data()

    def definitions(self) -> dict[str, Any]:
        """Every feature definition, current and replaced, as ``resource_from`` reads them.

        ``readers`` lists who reads which meaning of a view; see ``readers_in``.
        """
        return {
            "resources": [resource_data(s.resource) for s in self.catalog.list(*DEFINITIONS)],
            "replaced": [resource_data(each) for each in self.catalog.replaced("FeatureView")],
            "readers": readers_in(self.catalog, self.gallery),
        }

    def delete(self, kind: str, name: str, actor: str = "") -> ResourceDocument:
        """Removes a resource. Raises Conflict while others need it."""
        return self.delete_all([(kind, name)], actor)[0]

    def delete_all(
        self, addresses: Sequence[tuple[str, str]], actor: str = "", reason: str = ""
    ) -> list[ResourceDocument]:
        """Removes resources, each as kind and name, all or none.

        Raises Conflict while others need one of them.
        """
        deleted = [self.catalog.get(*address) for address in addresses]
        gone = {stored.resource.address for stored in deleted}
        others = [s.resource for s in self.catalog.list() if not has_stopped(s)]
        left = [resource for resource in others if resource.address not in gone]
        for resource in (stored.resource for stored in deleted):
            if users := dependents_of(resource, left):
                what = f"{resource.address} is needed by {', '.join(users)}"
                raise Conflict(what, "Delete those first.")
        check_tiers(others, left)  # without its Project, a project has the default tier
        deletes = [Delete(s.resource.kind, s.resource.name, s.version) for s in deleted]
        self.catalog.write(deletes, actor, reason)
        return [document_of(stored) for stored in deleted]

    def create_version(self, draft: Mapping[str, Any]) -> dict[str, Any]:
        """Registers a model version under the next number."""
        return to_data(self.gallery.create(from_data(draft)))

    def label_version(self, **change: Any) -> dict[str, Any]:
        """Sets or removes labels of a model version; see ``Gallery.label``."""
        return to_data(self.gallery.label(**change))

    def prune_versions(self, versions: Sequence[Sequence[Any]], actor: str = "") -> None:
        """Marks model versions, each as family and number, before their packages are deleted."""
        self.gallery.prune([(family, number) for family, number in versions], actor=actor)

    def restore_version(self, **version: Any) -> None:
        """Removes the mark of a pruned version; see ``Gallery.restore``."""
        self.gallery.restore(**version)

    def move_alias(self, **move: Any) -> dict[str, Any]:
        """Moves an alias by compare-and-set; see ``Gallery.move_alias``."""
        return to_data(self.gallery.move_alias(**move))

    def rollout(self, name: str, order: str, reason: str, actor: str = "") -> ResourceDocument:
        """Gives an order to the rollout of a deployment (``ORDERS``).

        Raises Conflict if there is no rollout that could follow it.
        """
        if order not in ORDERS:
            raise BadInput(f"a rollout cannot {order}", did_you_mean(order, ORDERS, "orders"))
        why = f"by {actor or 'an unknown person'}" + (f": {reason}" if reason else "")

        def ordered(status: Status, now: int) -> Status:
            return status_of(ORDERS[order](name, progress_of(status), why, now), now, status)

        data = {"order": order, "reason": reason}
        return document_of(self.catalog.order("Deployment", name, ordered, actor, data))

    def undo_rollout(self, name: str, reason: str, actor: str = "") -> UndoneRollout:
        """Makes the version before the latest one the wanted one again, by its alias or number."""
        stored = self.catalog.get("Deployment", name)
        progress = progress_of(stored.status)
        spec = DeploymentSpec.model_validate(stored.resource.spec)
        good = progress.previous if progress.target == progress.serving else progress.serving
        if good is None or progress.target is None:
            raise Conflict(f"Deployment/{name} has served no other version", "Nothing was changed.")
        back: UndoneRollout = {"from": progress.target.version, "to": good.version}
        ordered = {"order": "undo", "reason": reason}
        self.catalog.order("Deployment", name, lambda status, _: status, actor, ordered)
        if isinstance(spec.reference, str):
            move = (spec.family, spec.reference, good.version, progress.target.version)
            self.gallery.move_alias(*move, actor=actor, reason=reason)
        else:
            pinned = {**stored.resource.spec, "version": good.version}
            changed = replace(stored.resource, spec=pinned)
            self.catalog.write([Put(changed, stored.version)], actor, reason)
        return back

    def end_experiment(
        self, name: str, why: str, data: Mapping[str, Any], actor: str = ""
    ) -> ResourceDocument:
        """Ends an experiment, with the decision (``data``) on the record."""

        def ended(status: Status, now: int) -> Status:
            return status_of_course(stopped(course_of(status), why, now), status, now)

        return document_of(self.catalog.order("Experiment", name, ended, actor, data))

    def adapt_experiment(
        self, name: str, shares: Sequence[float], why: str, actor: str = ""
    ) -> ResourceDocument:
        """Gives the arms of a running experiment other shares, from now on."""

        def adapted(status: Status, now: int) -> Status:
            course = course_of(status)
            if course.phase != RUNNING:
                raise Conflict(f"Experiment/{name} is not running", "Nothing was changed.")
            later = replace(course, adapted=(*course.adapted, (now, tuple(shares))))
            return status_of_course(later, status, now)

        data = {"order": "adapt", "reason": why}
        return document_of(self.catalog.order("Experiment", name, adapted, actor, data))

    def note(
        self, kind: str, name: str, action: str, what: str, actor: str = "", reason: str = ""
    ) -> None:
        """Puts on record what somebody did to a key, or to the alerts of a resource."""
        self.catalog.note(kind, name, action, actor, {"order": what, "reason": reason})

    def record_run(
        self, name: str, spec: Mapping[str, Any], status: Mapping[str, Any], project: str = ""
    ) -> ResourceDocument:
        """Writes a run with its status."""
        with self._recording_run:
            return document_of(record(self.catalog, name, spec, status_from(status), project))

    def accept_run(self, name: str, spec: Mapping[str, Any], status: Mapping[str, Any]) -> None:
        """Writes a run whose job was just submitted, unless the job has done so already."""
        with self._recording_run:
            if self.catalog.find("Run", name) is None:
                record(self.catalog, name, spec, status_from(status))

    def record_check(
        self, name: str, status: Mapping[str, Any], rules: Mapping[str, Sequence[Any]] | None = None
    ) -> ResourceDocument:
        """Writes what the latest check of a monitor found.

        ``rules`` has those on the monitor, each with whether it acted, and why.
        """
        before, latest = self.catalog.get("Monitor", name), status_from(status)
        dated = tuple(each.since(before.status, latest.detail["at"]) for each in latest.conditions)
        detail = {**before.status.detail, **latest.detail}
        checked = Status(before.generation, latest.phase, dated, detail)
        for rule, (acted, why) in (rules or {}).items():
            stored = self.catalog.find("Rule", rule)
            if stored is None:
                continue  # it was deleted during the check
            condition = Condition(ACTED if acted else WAITED, True, DRIFT, f"Monitor/{name}: {why}")
            conditions = stored.status.with_conditions(latest.detail["at"], condition)
            self.catalog.set_status("Rule", rule, Status(stored.generation, WATCHING, conditions))
        return document_of(self.catalog.set_status("Monitor", name, checked))

    def _plan(
        self, resources: Sequence[Mapping[str, Any]], whole: Sequence[str], is_undo: bool
    ) -> Plan:
        desired = [resource_from(data) for data in resources]
        return plan_in(self.catalog, self.gallery, desired, whole, self.sizes(), is_undo=is_undo)


def apply_arguments(resources: Sequence[Resource], whole: Sequence[str]) -> dict[str, Any]:
    """The arguments of ``plan`` and ``apply``."""
    return {"resources": [resource_data(resource) for resource in resources], "whole": list(whole)}
