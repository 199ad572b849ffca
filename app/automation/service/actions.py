"""Executes rule actions through the same commands and gates as manual changes.

Actions are idempotent, because they may be retried after a crash. A retry skips changes that the
rule already applied, even if a user has since reverted them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, replace

from tondo.app.alerts.policy.findings import Alert
from tondo.app.alerts.service.alert_store import AlertStore
from tondo.app.automation.service.feed import Firing
from tondo.app.automation.service.rule_events import RULE_ALERT_KIND, AuditedRegistry
from tondo.app.catalog.automation_rights import check_running_automation
from tondo.app.catalog.production import was_champion
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.run_status import gate_failure_reason
from tondo.app.catalog.specs import CHAMPION, parse_version_reference
from tondo.app.catalog.store import Catalog
from tondo.app.control.service import ControlService, build_apply_arguments
from tondo.app.control.warnings.replacement import replacement_warning
from tondo.app.errors import Conflict, NotFound
from tondo.app.runs.service.request import RunRequest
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
        if firing.alias == CHAMPION:
            self._check_passed_gates(version)
        audit_fields = {"actor": rule.address, "reason": firing.why}
        self.gallery.move_alias(
            firing.family, firing.alias, firing.version, current_version, **audit_fields
        )
        replaced_versions = (
            [current_version] if firing.alias == CHAMPION and current_version is not None else []
        )
        return self._append_warnings(summary, version, replaced_versions)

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
        self._check_passed_gates(self.gallery.get(firing.family, firing.version))
        if not targets:
            return f"{_join_addresses(pinned_deployments)} already uses this version or a newer one"
        updated_deployments = [
            replace(deployment, spec={**deployment.spec, "version": firing.version})
            for deployment in targets
        ]
        self.commands.apply(
            **build_apply_arguments(updated_deployments, []), actor=rule.address, reason=firing.why
        )
        summary, replaced_versions = (
            f"{_join_addresses(targets)} was updated to this version",
            [pinned_versions[d.address] for d in targets],
        )
        return self._append_warnings(
            summary, self.gallery.get(firing.family, firing.version), replaced_versions
        )

    def _append_warnings(
        self, summary: str, version: ModelVersion, replaced_versions: Iterable[int]
    ) -> str:
        """Appends a warning for each replaced version that was not compared with ``version``."""
        messages = [summary]
        for number in sorted(set(replaced_versions)):
            with suppress(NotFound):  # a deployment may name a version that does not exist
                messages.append(
                    replacement_warning(version, self.gallery.get(version.family, number)) or ""
                )
        return "; warning: ".join(filter(None, messages))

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

    def _check_passed_gates(self, version: ModelVersion) -> None:
        """Raises Conflict if the version failed its gates or was imported without a gate check.

        Former champions are exempt.
        """
        if was_champion(self.gallery, version):
            return
        hint = f"To promote it anyway: tondo models promote {version.name}"
        if failure := gate_failure_reason(self.catalog, version):
            raise Conflict(
                f"the version failed its gates: {failure}", f"{hint} --force --reason TEXT"
            )
        if version.lineage.origin:
            raise Conflict("the version was imported without a gate check", hint)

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
