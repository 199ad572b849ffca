"""Tracks each rule's position in the event logs, and reads new events once for all rules."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace

from tondo.app.catalog.cron import latest_occurrence, occurrences_after
from tondo.app.catalog.resources import Status, StatusCondition, StoredResource
from tondo.app.catalog.selecting import FamilyScope, family_scopes, is_glob_pattern, rule_applies_to
from tondo.app.catalog.specs import SCHEDULE, RuleSpec
from tondo.app.catalog.store import Catalog
from tondo.app.models.automation.service.rule_events import AuditedRegistry, RuleEvent, RuleEventLog
from tondo.app.monitoring.quality import WATCHING
from tondo.app.times import format_time
from tondo.features.durations import DAY
from tondo.features.system.clock import Clock

PAGE_SIZE = 2_000
"""The maximum number of events per rule and poll, so a bulk import cannot block the loop."""
Key = tuple[str, int]


@dataclass(frozen=True, slots=True)
class Firing:
    """A pending or completed action that a rule triggered for a model version.

    Attributes:
        then: The action to execute.
        changes: The catalog's log position before the action. Any later change by the rule is
            attributed to this firing.
        moves: The model registry's log position before the action.
        run: The run ID to use for retraining.
        tries: The number of failed attempts.
    """

    then: str
    alias: str
    family: str
    version: int
    why: str
    changes: int
    moves: int
    run: str
    tries: int = 0

    @property
    def version_name(self) -> str:
        """The model version that triggered the rule, as ``family:version``."""
        return f"{self.family}:{self.version}"


@dataclass(frozen=True, slots=True)
class RuleCursor:
    """Tracks how far a rule has read its event log.

    For scheduled rules, ``position`` is the last scheduled time (UTC µs), and ``family`` is the
    last family processed, or empty once all are done. For ``scope``, see ``serialize_scope``.
    """

    event: str
    position: int
    family: str = ""
    firing: Firing | None = None
    scope: str = ""


EventPage = tuple[Sequence[tuple[RuleEvent, RuleCursor]], RuleCursor]
"""New events, each paired with the cursor after it, and the final cursor."""


@dataclass(slots=True)
class RuleEventFeed:
    """Reads the event logs from each rule's cursor."""

    catalog: Catalog
    gallery: AuditedRegistry
    logs: Mapping[str, RuleEventLog]
    clock: Clock
    _positions: dict[tuple[Key, str], int] = field(default_factory=dict)
    _latest_positions: dict[int, int] = field(default_factory=dict)
    _pages: dict[tuple[int, int], Sequence[RuleEvent]] = field(default_factory=dict)
    _family_scopes: Mapping[str, FamilyScope] = field(default_factory=dict)

    def clear_page_cache(self) -> None:
        """Clears the cached log pages at the start of a poll."""
        self._latest_positions, self._pages, self._family_scopes = {}, {}, {}

    def start(self, rule: StoredResource, spec: RuleSpec, course: RuleCursor | None) -> int:
        """Returns the starting position for a rule that is new or has a new scope."""
        now = self.clock.now()
        start_time = min(rule.created_at if rule.generation == 1 else rule.updated_at, now)
        if spec.when == SCHEDULE:
            return start_time
        position = self.logs[spec.when].position_at(start_time, now)
        if course and course.event == spec.when:
            # Include events since the last poll, but not those that the old scope already skipped.
            return max(course.position, self._positions.get((rule_key(rule), spec.when), position))
        return position

    def new_events(self, rule: StoredResource, spec: RuleSpec, cursor: RuleCursor) -> EventPage:
        """Returns the events after the cursor. Not used for drift rules."""
        if spec.when == SCHEDULE:
            return self._scheduled_events(rule, spec, cursor)
        log, cached_position = (
            self.logs[spec.when],
            self._positions.get((rule_key(rule), spec.when), 0),
        )
        last_position = max(cursor.position, cached_position)
        log_id = id(log)
        if log_id not in self._latest_positions:
            self._latest_positions[log_id] = log.latest()
        if self._latest_positions[log_id] <= last_position:
            return (), cursor
        if (log_id, last_position) not in self._pages:
            self._pages[log_id, last_position] = log.after(last_position, PAGE_SIZE)
        page = self._pages[log_id, last_position]
        matches = [
            entry
            for entry in page
            if entry.event == spec.when
            and (not entry.project or rule.resource.project in ("", entry.project))
            and self.applies_to(rule, spec, entry.family)
        ]
        end = page[-1].position if page else last_position
        if len(page) < PAGE_SIZE:
            end = max(end, self._latest_positions[log_id])  # the page may include newer entries
        events = [(event, replace(cursor, position=event.position)) for event in matches]
        return events, replace(cursor, position=end)

    def mark_seen(self, rule: StoredResource, cursor: RuleCursor) -> None:
        """Caches a rule's log position in memory between checkpoints."""
        key = rule_key(rule), cursor.event
        self._positions[key] = max(cursor.position, self._positions.get(key, 0))

    def applies_to(self, rule: StoredResource, spec: RuleSpec, family: str) -> bool:
        """Returns whether a rule applies to a family."""
        project = rule.resource.project
        needs_scopes = bool(spec.labels) or (project != "" and is_glob_pattern(spec.given))
        if needs_scopes and not self._family_scopes:
            stored_resources = self.catalog.list("Deployment", "ModelFamily", "Project")
            self._family_scopes = family_scopes(entry.resource for entry in stored_resources)
        return rule_applies_to(
            project, spec, family, self._family_scopes.get(family, FamilyScope())
        )

    def _scheduled_events(
        self, rule: StoredResource, spec: RuleSpec, cursor: RuleCursor
    ) -> EventPage:
        """Returns one event per family for the latest scheduled time that is due."""
        now = self.clock.now()
        if cursor.position > now + DAY:  # the clock was set back by more than a day
            cursor = replace(cursor, position=now, family="")
        due_at = cursor.position
        if not cursor.family:
            next_due_at = next(occurrences_after(spec.cron, spec.timezone, due_at), None)
            if next_due_at is None or next_due_at > now:
                return (), cursor
            due_at = latest_occurrence(spec.cron, spec.timezone, next_due_at, now)
        families = (name for name in self.gallery.families() if name > cursor.family)
        pending_families = [family for family in families if self.applies_to(rule, spec, family)]
        text = f"was due for a scheduled check at {format_time(due_at)}"
        end = replace(cursor, position=due_at, family="")
        events = [
            (RuleEvent(0, due_at, SCHEDULE, family, text=text), replace(end, family=family))
            for family in pending_families[:PAGE_SIZE]
        ]
        return events, end if len(pending_families) <= PAGE_SIZE else events[-1][1]


def rule_key(rule: StoredResource) -> Key:
    """Returns a key that distinguishes a rule from earlier rules with the same name."""
    return rule.resource.name, rule.created_at


def serialize_scope(rule: StoredResource, spec: RuleSpec) -> str:
    """Serializes a rule's scope. An edited rule retains its cursor if the scope is unchanged."""
    schedule, labels = (spec.cron, spec.timezone), sorted(spec.labels.items())
    return json.dumps([rule.resource.project, spec.given, labels, spec.when, *schedule])


def rule_cursor(rule: StoredResource) -> RuleCursor | None:
    """Returns the cursor in a rule's status, or None before the first poll."""
    detail = dict(rule.status.detail)
    if "event" not in detail:
        return None
    firing = detail.pop("firing", None)
    return RuleCursor(**detail, firing=Firing(**firing) if firing else None)


def build_rule_status(
    rule: StoredResource,
    previous_status: Status,
    cursor: RuleCursor,
    now: int,
    *conditions: StatusCondition,
) -> Status:
    """Builds a rule's status from a cursor, replacing conditions of the same type."""
    detail = {name: value for name, value in asdict(cursor).items() if value is not None}
    return Status(
        rule.generation, WATCHING, previous_status.merge_conditions(now, *conditions), detail
    )
