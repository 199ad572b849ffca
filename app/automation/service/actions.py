"""Executes rule actions through the same commands and gates as manual changes.

An action may be retried after a crash. Any change that the rule made since its decision then counts
as done, even if someone has reverted it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, replace

from tondo.app.alerts.policy.findings import Alert
from tondo.app.alerts.service.book import AlertStore
from tondo.app.automation.service.feed import Firing
from tondo.app.automation.service.happenings import RULE, Registry
from tondo.app.catalog.production import was_champion
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.run_status import gate_failure
from tondo.app.catalog.specs import CHAMPION, reference_of
from tondo.app.catalog.store import Catalog
from tondo.app.control.service import ControlService, apply_arguments
from tondo.app.control.warnings.replacement import replacement_warning
from tondo.app.errors import Conflict, NotFound
from tondo.app.runs.service.request import RunRequest
from tondo.features.system.clock import Clock
from tondo.training.gallery import ModelVersion, aliases_of

Train = Callable[[RunRequest], None]
"""Starts a training run, unless its job has already started."""


@dataclass(frozen=True, slots=True)
class RuleActions:
    """Executes rule actions. ``is_heard`` is true if alerts have a receiver."""

    catalog: Catalog
    gallery: Registry
    commands: ControlService
    alerts: AlertStore
    train: Train
    clock: Clock
    is_heard: bool

    def __call__(self, rule: Resource, firing: Firing) -> str:
        """Executes the action idempotently and returns a summary."""
        handlers = {
            "alert": self._alert,
            "deploy": self._deploy,
            "promote": self._promote,
            "retire": self._retire,
            "retrain": self._retrain,
        }
        return handlers[firing.then](rule, firing)

    def _alert(self, rule: Resource, firing: Firing) -> str:
        hint = f"Run: tondo why {rule.address}"
        alert = Alert(rule.address, RULE, firing.why, hint, version=firing.changes)
        self.alerts.tell(alert, self.clock.now(), deliver=self.is_heard)
        return "an alert was raised"

    def _retrain(self, rule: Resource, firing: Firing) -> str:
        if self.catalog.find("Run", firing.run) is None:
            by, why = rule.address, f"{rule.address}: {firing.why}"
            request = RunRequest(
                firing.family, {}, promote=True, run_id=firing.run, why=why, by=by, if_new=True
            )
            self.train(request)
        return f"{firing.run} was started"

    def _promote(self, rule: Resource, firing: Firing) -> str:
        summary = f"it is now {firing.alias}"
        moves = self.gallery.entries(after=firing.moves)
        if any((move.actor, move.action) == (rule.address, "move_alias") for move in moves):
            return summary
        version = self.gallery.get(firing.family, firing.version)
        current = aliases_of(self.gallery.history(firing.family)).get(firing.alias)
        if current == firing.version:
            return f"it was already {firing.alias}"
        if current is not None and current > firing.version:
            raise Conflict(f"version {current}, which is newer, is {firing.alias}")
        self._check_not_reverted(firing, firing.alias)
        if firing.alias == CHAMPION:
            self._check_passed_gates(version)
        audit = {"actor": rule.address, "reason": firing.why}
        self.gallery.move_alias(firing.family, firing.alias, firing.version, current, **audit)
        replaced = [current] if firing.alias == CHAMPION and current is not None else []
        return self._with_warnings(summary, version, replaced)

    def _deploy(self, rule: Resource, firing: Firing) -> str:
        """Updates the deployments that are pinned to a version number."""
        deployments = self._deployments(rule, firing)
        references = {each.address: reference_of(each.spec["version"]) for each in deployments}
        numbers = {name: number for name, number in references.items() if isinstance(number, int)}
        pinned = [each for each in deployments if each.address in numbers]
        if not pinned:
            raise Conflict(
                f"no deployment of {firing.family} is pinned to a version number",
                "Set version: NUMBER in a deployment, or use then: promote to move an alias.",
            )
        older = [each for each in pinned if numbers[each.address] < firing.version]
        due = [each for each in older if not self._was_pinned(each, firing)]
        if older and not due:
            raise Conflict(
                f"{_join_addresses(older)} was reverted from this version to an older one",
                "To deploy it anyway, set the version number in the deployment.",
            )
        self._check_not_reverted(firing, CHAMPION)
        self._check_passed_gates(self.gallery.get(firing.family, firing.version))
        if not due:
            return f"{_join_addresses(pinned)} has this version or a newer one"
        changed = [replace(each, spec={**each.spec, "version": firing.version}) for each in due]
        self.commands.apply(**apply_arguments(changed, []), actor=rule.address, reason=firing.why)
        text, replaced = (
            f"{_join_addresses(due)} has this version now",
            [numbers[d.address] for d in due],
        )
        return self._with_warnings(text, self.gallery.get(firing.family, firing.version), replaced)

    def _with_warnings(self, summary: str, version: ModelVersion, replaced: Iterable[int]) -> str:
        """Adds a warning for each replaced version that the new one was not compared with."""
        messages = [summary]
        for number in sorted(set(replaced)):
            with suppress(NotFound):  # a deployment may name a version that does not exist
                messages.append(
                    replacement_warning(version, self.gallery.get(version.family, number))
                )
        return "; warning: ".join(filter(None, messages))

    def _retire(self, rule: Resource, firing: Firing) -> str:
        """Deletes the deployments of the family."""
        deployments = self._deployments(rule, firing)
        targets = [each for each in deployments if not self._has_retired(rule, firing, each)]
        addresses = [(each.kind, each.name) for each in targets]
        self.commands.delete_all(addresses, rule.address, firing.why)
        return f"{_join_addresses(targets) or 'no deployment'} was deleted"

    def _check_not_reverted(self, firing: Firing, alias: str) -> None:
        """Raises Conflict if the alias went from the version to an older one, or was removed."""
        moves = [m for m in self.gallery.history(firing.family) if m.alias == alias]
        last = next((m for m in reversed(moves) if firing.version in (m.previous, m.to)), None)
        if last and last.to != firing.version and (last.to or 0) < firing.version:
            raise Conflict(
                f"{last.actor or 'somebody'} took {alias} back from it",
                f"To promote it anyway: tondo models promote {firing.about} --alias {alias}",
            )

    def _check_passed_gates(self, version: ModelVersion) -> None:
        """Raises Conflict for a version that was never champion, and has passed no gates here."""
        if was_champion(self.gallery, version):
            return
        promote = f"To promote it anyway: tondo models promote {version.name}"
        if why := gate_failure(self.catalog, version):
            raise Conflict(f"its gates held it: {why}", f"{promote} --force --reason TEXT")
        if version.lineage.origin:
            raise Conflict("it was imported, and no gates have compared it here", promote)

    def _deployments(self, rule: Resource, firing: Firing) -> list[Resource]:
        """Returns the family's deployments, limited to the rule's project if it has one.

        If the family belongs to another project, that project's deployments are included.
        """
        stored = self.catalog.list("Deployment")
        of_family = [s.resource for s in stored if s.resource.spec["family"] == firing.family]
        if not rule.project:
            return of_family
        family = self.catalog.find("ModelFamily", firing.family)
        projects = {rule.project, family.resource.project if family else ""}
        return [each for each in of_family if each.project in projects]

    def _was_pinned(self, deployment: Resource, firing: Firing) -> bool:
        """Returns whether a deployment was previously pinned to the version."""
        specs = [e.was.spec for e in self.catalog.events("Deployment", deployment.name) if e.was]
        named = [(spec["family"], reference_of(spec["version"])) for spec in specs]
        return (firing.family, firing.version) in named

    def _has_retired(self, rule: Resource, firing: Firing, deployment: Resource) -> bool:
        """Whether the rule deleted a deployment for the same version, and somebody undid that."""
        events = self.catalog.events("Deployment", deployment.name)
        return any(
            (event.actor, event.action) == (rule.address, "delete")
            and str(event.data.get("reason")).startswith(f"{firing.about} ")
            for event in events
        )


def _join_addresses(resources: Iterable[Resource]) -> str:
    return ", ".join(each.address for each in resources)
