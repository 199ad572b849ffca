"""Executes rule actions through the same commands and gates as manual changes.

Actions are idempotent, because they may be retried after a crash. A retry skips changes that the
rule already applied, even if a user has since reverted them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace

from tondo.app.catalog.automation_rights import check_running_automation
from tondo.app.catalog.deployment_status import progress_from_status
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.specs import CHAMPION, parse_version_reference
from tondo.app.catalog.store import Catalog
from tondo.app.control.service import ControlService, build_apply_arguments
from tondo.app.errors import Conflict, Unavailable
from tondo.app.models.automation.service.feed import Firing
from tondo.app.models.automation.service.rule_events import RULE_ALERT_KIND, AuditedRegistry
from tondo.app.models.runs import BackgroundChecks, RunRequest
from tondo.app.monitoring.alerts import Alert, AlertStore
from tondo.features.system.clock import Clock
from tondo.training.gallery import ModelVersion, aliases_of

TrainCallback = Callable[[RunRequest], None]
"""A callback that starts a training run. It does nothing if the job already exists."""


@dataclass(frozen=True, slots=True)
class RuleActions:
    """Executes rule actions. ``is_heard`` is true if an alert receiver is configured."""

    catalog: Catalog
    gallery: AuditedRegistry
    commands: ControlService
    alerts: AlertStore
    train: TrainCallback
    clock: Clock
    is_heard: bool
    check: BackgroundChecks

    def __call__(self, rule: Resource, firing: Firing) -> str:
        """Executes the action idempotently and returns a summary."""
        check_running_automation(self.catalog, rule, firing.family)
        handlers = {
            "alert": self._raise_alert,
            "deploy": self._deploy,
            "promote": self._promote,
            "retire": self._retire,
            "retrain": self._retrain,
        }
        return handlers[firing.then](rule, firing)

    def _raise_alert(self, rule: Resource, firing: Firing) -> str:
        hint = f"Run: tondo why {rule.address}"
        alert = Alert(rule.address, RULE_ALERT_KIND, firing.why, hint, version=firing.changes)
        self.alerts.tell(alert, self.clock.now(), deliver=self.is_heard)
        return "an alert was raised"

    def _retrain(self, rule: Resource, firing: Firing) -> str:
        if self.catalog.find("Run", firing.run) is None:
            actor, reason = rule.address, f"{rule.address}: {firing.why}"
            request = RunRequest(
                firing.family,
                {},
                promote=True,
                run_id=firing.run,
                why=reason,
                by=actor,
                if_new=True,
            )
            self.train(request)
        return f"{firing.run} was started"

    def _promote(self, rule: Resource, firing: Firing) -> str:
        summary = f"the version is now {firing.alias}"
        audit_entries = self.gallery.entries(after=firing.moves)
        if any(
            (entry.actor, entry.action) == (rule.address, "move_alias") for entry in audit_entries
        ):
            return summary
        version = self.gallery.get(firing.family, firing.version)
        current_version = aliases_of(self.gallery.history(firing.family)).get(firing.alias)
        if current_version == firing.version:
            return f"the version was already {firing.alias}"
        if current_version is not None and current_version > firing.version:
            raise Conflict(f"{firing.alias} already points to the newer version {current_version}")
        self._check_not_reverted(firing, firing.alias)
        predecessors = self.check.keeper.predecessors(firing.family, firing.alias)
        hint = f"To promote it anyway: tondo models promote {version.name} --alias {firing.alias}"
        for predecessor in predecessors:
            self._require_passed(rule, version, predecessor, f"@{firing.alias}", hint)
        audit_fields = {"actor": rule.address, "reason": firing.why}
        self.gallery.move_alias(
            firing.family, firing.alias, firing.version, current_version, **audit_fields
        )
        return summary

    def _deploy(self, rule: Resource, firing: Firing) -> str:
        """Updates the deployments that are pinned to a version number."""
        deployments = self._family_deployments(rule, firing)
        references = {
            deployment.address: parse_version_reference(deployment.spec["version"])
            for deployment in deployments
        }
        pinned_versions = {
            name: number for name, number in references.items() if isinstance(number, int)
        }
        pinned_deployments = [
            deployment for deployment in deployments if deployment.address in pinned_versions
        ]
        if not pinned_deployments:
            raise Conflict(
                f"no deployment of {firing.family} is pinned to a version number",
                "Set version: NUMBER in a deployment, or use the promote action instead.",
            )
        candidates = [
            deployment
            for deployment in pinned_deployments
            if pinned_versions[deployment.address] < firing.version
        ]
        targets = [
            deployment for deployment in candidates if not self._was_pinned(deployment, firing)
        ]
        if candidates and not targets:
            raise Conflict(
                f"{_join_addresses(candidates)} was reverted from this version to an older one",
                "To deploy it anyway, set the version number in the deployment.",
            )
        self._check_not_reverted(firing, CHAMPION)
        if not targets:
            return f"{_join_addresses(pinned_deployments)} already uses this version or a newer one"
        version = self.gallery.get(firing.family, firing.version)
        for each in targets:
            serving = progress_from_status(self.catalog.get(each.kind, each.name).status).serving
            predecessor = self.check.keeper.predecessor(version, serving)
            hint = f"To deploy it anyway, pin it, and run: tondo rollout promote {each.name}"
            self._require_passed(rule, version, predecessor, each.address, hint)
        updated_deployments = [
            replace(deployment, spec={**deployment.spec, "version": firing.version})
            for deployment in targets
        ]
        self.commands.apply(
            **build_apply_arguments(updated_deployments, []), actor=rule.address, reason=firing.why
        )
        return f"{_join_addresses(targets)} was updated to this version"

    def _retire(self, rule: Resource, firing: Firing) -> str:
        """Deletes the model family's deployments."""
        deployments = self._family_deployments(rule, firing)
        targets = [
            deployment
            for deployment in deployments
            if not self._has_retired(rule, firing, deployment)
        ]
        addresses = [(deployment.kind, deployment.name) for deployment in targets]
        self.commands.delete_all(addresses, rule.address, firing.why)
        return f"{_join_addresses(targets) or 'no deployment'} was deleted"

    def _check_not_reverted(self, firing: Firing, alias: str) -> None:
        """Raises Conflict if the alias was rolled back or removed from this version."""
        moves = [move for move in self.gallery.history(firing.family) if move.alias == alias]
        last_move = next(
            (move for move in reversed(moves) if firing.version in (move.previous, move.to)), None
        )
        if last_move and last_move.to != firing.version and (last_move.to or 0) < firing.version:
            raise Conflict(
                f"{last_move.actor or 'a user'} removed the {alias} alias from this version",
                f"To promote it anyway: tondo models promote {firing.version_name} --alias {alias}",
            )

    def _require_passed(
        self,
        rule: Resource,
        version: ModelVersion,
        predecessor: ModelVersion | None,
        target: str,
        command: str,
    ) -> None:
        """Raises Unavailable while the check runs, so that the action is tried again."""
        clearance = self.check(version, predecessor, [rule.address, target])
        if clearance.state == "held":
            hint = f"{command} --force --reason TEXT"
            raise Conflict(f"the version failed its gates: {clearance.why}", hint)
        if clearance.state != "passed":
            raise Unavailable(clearance.why, f"Run: tondo runs follow {clearance.run}")
        if version.lineage.origin and not clearance.has_rows:
            raise Conflict(f"the version was imported, and there are {clearance.why}", command)

    def _family_deployments(self, rule: Resource, firing: Firing) -> list[Resource]:
        """Returns the family's deployments, limited to the rule's project if it has one."""
        stored_deployments = self.catalog.list("Deployment")
        deployments = [
            entry.resource
            for entry in stored_deployments
            if entry.resource.spec["family"] == firing.family
        ]
        return [each for each in deployments if rule.project in ("", each.project)]

    def _was_pinned(self, deployment: Resource, firing: Firing) -> bool:
        """Returns whether a deployment was previously pinned to the version."""
        specs = [
            event.was.spec
            for event in self.catalog.events("Deployment", deployment.name)
            if event.was
        ]
        past_targets = [
            (spec["family"], parse_version_reference(spec["version"])) for spec in specs
        ]
        return (firing.family, firing.version) in past_targets

    def _has_retired(self, rule: Resource, firing: Firing, deployment: Resource) -> bool:
        """Returns whether the rule already deleted this deployment for the same version."""
        events = self.catalog.events("Deployment", deployment.name)
        return any(
            (event.actor, event.action) == (rule.address, "delete")
            and str(event.data.get("reason")).startswith(f"{firing.version_name} ")
            for event in events
        )


def _join_addresses(resources: Iterable[Resource]) -> str:
    return ", ".join(resource.address for resource in resources)
