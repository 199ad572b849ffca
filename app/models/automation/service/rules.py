"""Applies rules to new events exactly once, even across a crash.

Each decision is stored with the rule's log position before it is executed. Unfinished decisions are
resumed, and their actions are idempotent (see ``actions``).
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from tondo.app.catalog.automation_rights import check_running_automation
from tondo.app.catalog.clearance import Gatekeeper
from tondo.app.catalog.conditions import evaluate
from tondo.app.catalog.production import is_draft, without_drafts
from tondo.app.catalog.resources import Status, StatusCondition, StoredResource
from tondo.app.catalog.run_status import has_active_run
from tondo.app.catalog.specs import ALERT, CHAMPION, DRIFT, SCHEDULE, RuleSpec
from tondo.app.catalog.store import Catalog
from tondo.app.catalog.version_facts import condition_variables
from tondo.app.control.service import ControlService
from tondo.app.errors import NotFound, TondoError, Unavailable
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.models.automation.service.actions import RuleActions, TrainCallback
from tondo.app.models.automation.service.feed import (
    Firing,
    Key,
    RuleCursor,
    RuleEventFeed,
    build_rule_status,
    rule_cursor,
    rule_key,
    serialize_scope,
)
from tondo.app.models.automation.service.rule_events import AuditedRegistry, RuleEvent, event_logs
from tondo.app.models.runs import BackgroundChecks, new_run_id
from tondo.app.monitoring.alerts import AlertStore
from tondo.app.monitoring.quality import (
    ACTED_CONDITION,
    WAITED_CONDITION,
    RetrainingPolicy,
    rate_limit_reason,
)
from tondo.features.durations import SECOND
from tondo.features.system.clock import Clock
from tondo.training.gallery import ModelVersion, aliases_of, having

_POLL_BUDGET = SECOND
"""The time budget per poll. Remaining events wait, so the control loop is not blocked."""
_CHECKPOINT_ENTRIES = 100
"""The number of non-matching log entries after which a rule's position is persisted."""
_MAX_ATTEMPTS = 5
"""The maximum attempts per action. Failures during a platform outage do not count."""
_FAILED_ACTION = "failed"
"""Marks a failed action in the audit log; it does not count toward the rule's limits."""
_log = logging.getLogger("tondo.control")


@dataclass(slots=True)
class RuleEngine:
    """The rule engine. Drift rules are excluded, because monitor checks evaluate them."""

    catalog: Catalog
    gallery: AuditedRegistry
    feed: RuleEventFeed
    act: RuleActions
    clock: Clock
    _specs: dict[tuple[Key, int], RuleSpec] = field(default_factory=dict)
    _action_history: dict[tuple[Key, int], Mapping[str, list[int]]] = field(default_factory=dict)
    _deadline: int = 0

    def __call__(self) -> bool:
        """Polls every rule for new events. Returns whether any rule fired."""
        self.feed.clear_page_cache()
        self._deadline = self.clock.now() + _POLL_BUDGET
        rules = self.catalog.list("Rule")
        current_keys = {(rule_key(rule), rule.generation) for rule in rules}
        for cache in (self._specs, self._action_history):
            for key in cache.keys() - current_keys:
                del cache[key]
        return sum([self._try_poll(rule) for rule in rules]) > 0

    def _try_poll(self, rule: StoredResource) -> bool:
        key = rule_key(rule), rule.generation
        try:
            if key not in self._specs:
                self._specs[key] = RuleSpec.model_validate(rule.resource.spec)
            spec = self._specs[key]
            return spec.when != DRIFT and self._poll(rule, spec)
        except Exception as error:  # one failure must not stop the other rules
            address = rule.resource.address
            _log.warning(
                "%s failed and will be retried: %s", address, error, extra={"resource": address}
            )
            return False

    def _poll(self, rule: StoredResource, spec: RuleSpec) -> bool:
        """Processes a rule's new events, and returns whether the rule fired."""
        rule, cursor = self._load_cursor(rule, spec)
        has_acted = cursor.firing is not None
        if has_acted:
            rule, cursor = self._execute_pending_action(rule, cursor)
        events, end = self.feed.new_events(rule, spec, cursor)
        conditions: tuple[StatusCondition, ...] = ()
        for index, (event, next_cursor) in enumerate(events):
            is_over_budget = index > 0 and self.clock.now() >= self._deadline
            decision = None if is_over_budget else self._decide_action(rule, spec, event)
            if decision is None:
                end = cursor
                break
            if isinstance(decision, Firing):
                rule, cursor = self._fire(rule, next_cursor, decision, *conditions)
                has_acted, conditions = True, ()
            else:
                conditions, cursor = (
                    (StatusCondition(WAITED_CONDITION, True, spec.when, decision),),
                    next_cursor,
                )
        stored_cursor = rule_cursor(rule)
        needs_checkpoint = (
            stored_cursor is None
            or end.position >= stored_cursor.position + _CHECKPOINT_ENTRIES
            or spec.when == SCHEDULE
        )
        if conditions or (needs_checkpoint and end != stored_cursor):
            self._save_cursor(rule, end, *conditions)
        self.feed.mark_seen(rule, end)
        return has_acted

    def _load_cursor(
        self, rule: StoredResource, spec: RuleSpec
    ) -> tuple[StoredResource, RuleCursor]:
        """Loads the rule's cursor. If the rule's scope changed, earlier events are skipped."""
        cursor, scope = rule_cursor(rule), serialize_scope(rule, spec)
        if cursor and rule.status.observed_generation == rule.generation:
            return rule, replace(cursor, scope=scope)
        firing = (
            cursor.firing if cursor and self._still_applies(rule, spec, cursor.firing) else None
        )
        if cursor and cursor.scope == scope:
            return self._save_cursor(rule, replace(cursor, firing=firing))
        cursor = RuleCursor(
            spec.when, self.feed.start(rule, spec, cursor), firing=firing, scope=scope
        )
        text = "no matching event has occurred yet"
        return self._save_cursor(
            rule, cursor, StatusCondition(WAITED_CONDITION, True, spec.when, text)
        )

    def _still_applies(self, rule: StoredResource, spec: RuleSpec, firing: Firing | None) -> bool:
        """Returns whether a pending action still applies after the rule was edited."""
        if firing is None or spec.dry_run:
            return False
        is_same_action = (spec.then, spec.alias) == (firing.then, firing.alias)
        return is_same_action and self.feed.applies_to(rule, spec, firing.family)

    def _decide_action(
        self, rule: StoredResource, spec: RuleSpec, event: RuleEvent
    ) -> Firing | str | None:
        """Returns the action for an event, or the reason for skipping the event.

        Returns None while the version's run is active, because its gates are checked last.
        """
        try:
            check_running_automation(self.catalog, rule.resource, event.family)
            version = self._resolve_version(event)
            if has_active_run(self.catalog, version):
                return None
            is_registry_event = event.event in ("version", "labelled")
            if is_registry_event and is_draft(self.catalog, self.gallery, version):
                return f"{version.name} {event.text}, but it is a draft"
            return self._evaluate(rule, spec, event, version)
        except Unavailable:
            raise
        except TondoError as error:
            return error.what

    def _evaluate(
        self, rule: StoredResource, spec: RuleSpec, event: RuleEvent, version: ModelVersion
    ) -> Firing | str:
        now, reason = self.clock.now(), f"{version.name} {event.text}"
        if spec.only_if:
            champion = self._find_champion(version, spec)
            outcome = evaluate(
                spec.only_if, condition_variables(version, champion, now, event.alert)
            )
            reason += f"; {outcome.text}" if outcome.text else ""
            if not outcome.holds:
                return f"{reason}, so the only_if condition is not met"
        limits = RetrainingPolicy(0, spec.cool_down, spec.budget, spec.budget_window)
        if limit_reason := rate_limit_reason(
            self._action_times(rule, spec)[version.family], limits, now
        ):
            return f"{reason}, but {limit_reason}"
        if spec.dry_run:
            return f"{reason}; skipped the {spec.then} action because this is a dry run"
        return Firing(
            then=spec.then,
            alias=spec.alias,
            family=version.family,
            version=version.version,
            why=reason,
            changes=self.catalog.position(),
            moves=self.gallery.position(),
            run=new_run_id(version.family),
        )

    def _resolve_version(self, event: RuleEvent) -> ModelVersion:
        if event.version is not None:
            return self.gallery.get(event.family, event.version)
        latest_versions = self.gallery.search(replace(having("family", event.family), limit=1))
        if latest_versions and is_draft(self.catalog, self.gallery, latest_versions[0]):
            versions = reversed(self.gallery.list(event.family))
            latest_versions = tuple(without_drafts(self.catalog, self.gallery, versions))
        if not latest_versions:
            raise NotFound(f"{event.family} has no versions")
        return latest_versions[0]

    def _find_champion(self, version: ModelVersion, spec: RuleSpec) -> ModelVersion | None:
        """Returns the champion to compare the version with.

        If the version is itself the champion, returns its predecessor, except for alert and
        schedule rules.
        """
        moves = self.gallery.history(version.family)
        champion_number = aliases_of(moves).get(CHAMPION)
        if champion_number == version.version and spec.when not in (ALERT, SCHEDULE):
            replaced_versions = (
                move.previous
                for move in reversed(moves)
                if (move.alias, move.to) == (CHAMPION, champion_number)
                and move.previous != champion_number
            )
            champion_number = next(replaced_versions, None)
        return (
            None if champion_number is None else self.gallery.get(version.family, champion_number)
        )

    def _action_times(self, rule: StoredResource, spec: RuleSpec) -> Mapping[str, list[int]]:
        """Returns past action timestamps (UTC µs) by family, for use in rate limiting."""
        key = rule_key(rule), rule.generation
        if key not in self._action_history:
            times_by_family = self._action_history[key] = defaultdict[str, list[int]](list)
            cutoff = self.clock.now() - max(spec.cool_down, spec.budget_window)
            for event in self.catalog.events("Rule", rule.resource.name, since=cutoff):
                family = str(event.data.get("of")).rpartition(":")[0]
                if event.data.get("order") == _FAILED_ACTION:
                    del times_by_family[family][-1:]
                else:
                    times_by_family[family].append(event.at)
        return self._action_history[key]

    def _fire(
        self, rule: StoredResource, cursor: RuleCursor, firing: Firing, *conditions: StatusCondition
    ) -> tuple[StoredResource, RuleCursor]:
        """Records a decision for auditing and crash recovery, then executes it."""
        cursor = replace(cursor, firing=firing)
        rule = self._save_with_audit(
            rule, cursor, firing.version_name, firing.then, firing.why, *conditions
        )
        self._action_history[rule_key(rule), rule.generation][firing.family].append(
            self.clock.now()
        )
        return self._execute_pending_action(rule, cursor)

    def _execute_pending_action(
        self, rule: StoredResource, cursor: RuleCursor
    ) -> tuple[StoredResource, RuleCursor]:
        """Executes the pending action, unless it completed before a crash."""
        firing = cursor.firing
        assert firing is not None
        try:
            text = f"{firing.version_name}: {self.act(rule.resource, firing)}"
        except Exception as error:
            return self._handle_failure(rule, cursor, firing, error)
        condition = StatusCondition(ACTED_CONDITION, True, firing.then, text)
        return self._save_cursor(rule, replace(cursor, firing=None), condition)

    def _handle_failure(
        self, rule: StoredResource, cursor: RuleCursor, firing: Firing, error: Exception
    ) -> tuple[StoredResource, RuleCursor]:
        """Records a failed action, and re-raises the error if a retry may succeed."""
        message, hint = getattr(error, "what", str(error)), getattr(error, "hint", "")
        text, is_rejected = f"{firing.version_name}: {message}", isinstance(error, TondoError)
        attempts = firing.tries + (0 if isinstance(error, Unavailable) else 1)
        if isinstance(error, Unavailable) or (not is_rejected and attempts < _MAX_ATTEMPTS):
            condition = StatusCondition(ACTED_CONDITION, False, "TryingAgain", text, hint=hint)
            self._save_cursor(
                rule, replace(cursor, firing=replace(firing, tries=attempts)), condition
            )
            raise error
        reason = "Refused" if is_rejected else "Failed"
        condition = StatusCondition(ACTED_CONDITION, False, reason, text, hint=hint)
        cursor = replace(cursor, firing=None)
        if action_times := self._action_history.get((rule_key(rule), rule.generation)):
            del action_times[firing.family][-1:]
        return self._save_with_audit(
            rule, cursor, firing.version_name, _FAILED_ACTION, message, condition
        ), cursor

    def _save_with_audit(
        self,
        rule: StoredResource,
        cursor: RuleCursor,
        subject: str,
        action: str,
        reason: str,
        *conditions: StatusCondition,
    ) -> StoredResource:
        """Saves the cursor together with an audit log entry."""

        def update_status(previous_status: Status, now: int) -> Status:
            return build_rule_status(rule, previous_status, cursor, now, *conditions)

        data = {"order": action, "of": subject, "reason": reason}
        return self.catalog.order(
            "Rule", rule.resource.name, update_status, rule.resource.address, data
        )

    def _save_cursor(
        self, rule: StoredResource, cursor: RuleCursor, *conditions: StatusCondition
    ) -> tuple[StoredResource, RuleCursor]:
        status = build_rule_status(rule, rule.status, cursor, self.clock.now(), *conditions)
        return self.catalog.set_status("Rule", rule.resource.name, status), cursor


def create_rule_engine(
    platform: MetadataAndLake, catalog: Catalog, gallery: AuditedRegistry, train: TrainCallback
) -> RuleEngine:
    """Creates the rule engine for the process that owns the catalog and registry."""
    clock, alert_store = platform.clock, AlertStore(platform.home.alerts)
    control_service = ControlService(catalog, gallery, platform.table_sizes)
    has_receiver = platform.settings.alerts.has_receiver
    check = BackgroundChecks(Gatekeeper(catalog, gallery, platform.artifacts(), clock), train)
    actions = RuleActions(
        catalog, gallery, control_service, alert_store, train, clock, has_receiver, check
    )
    feed = RuleEventFeed(catalog, gallery, event_logs(catalog, gallery, alert_store), clock)
    return RuleEngine(catalog, gallery, feed, actions, clock)
