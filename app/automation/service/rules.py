"""Looks at what happened, and acts as the rules say: on everything once, also after a kill.

A decision is on record, with the place in the log that the rule has come to, before it is carried
out. One that was not finished is taken up again, and nothing in it is done twice (``actions``).
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from tondo.app.alerts.service.book import AlertBook
from tondo.app.automation.service.actions import Actions, Train
from tondo.app.automation.service.feed import (
    Course,
    Feed,
    Firing,
    Key,
    course_of,
    key_of,
    scope_of,
    status_of,
)
from tondo.app.automation.service.happenings import Happening, Registry, logs_of
from tondo.app.catalog.conditions import evaluate
from tondo.app.catalog.resources import Condition, Status, Stored
from tondo.app.catalog.run_status import is_open
from tondo.app.catalog.specs import ALERT, CHAMPION, DRIFT, SCHEDULE, RuleSpec
from tondo.app.catalog.store import Catalog
from tondo.app.catalog.version_facts import facts_of
from tondo.app.control.service import ControlService
from tondo.app.errors import NotFound, TondoError, Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.policy.retraining import ACTED, WAITED, RetrainingPolicy, too_early
from tondo.app.runs.service.request import new_run_id
from tondo.features.durations import SECOND
from tondo.features.system.clock import Clock
from tondo.training.gallery import ModelVersion, aliases_of, having

_LONGEST = SECOND
"""After so long, the rest waits for the next look, because the control loop has more to do."""
_KEPT = 100
"""After so many entries that do not concern a rule, its place in the log is kept on disk."""
_TRIES = 5
"""An action that fails so often is given up, unless the platform is what does not work."""
_FAILED = "failed"
"""The order on record for an action that was not done, and does not count."""
_log = logging.getLogger("tondo.control")


@dataclass(slots=True)
class Rules:
    """Applies all rules at each call, except those on drift, which the checks of monitors apply."""

    catalog: Catalog
    gallery: Registry
    feed: Feed
    act: Actions
    clock: Clock
    _specs: dict[tuple[Key, int], RuleSpec] = field(default_factory=dict)
    _earlier: dict[tuple[Key, int], Mapping[str, list[int]]] = field(default_factory=dict)
    _until: int = 0

    def __call__(self) -> bool:
        """Returns whether a rule acted."""
        self.feed.renew()
        self._until = self.clock.now() + _LONGEST
        rules = self.catalog.list("Rule")
        current = {(key_of(rule), rule.generation) for rule in rules}
        for cache in (self._specs, self._earlier):
            for key in cache.keys() - current:
                del cache[key]
        return sum([self._try(rule) for rule in rules]) > 0

    def _try(self, rule: Stored) -> bool:
        key = key_of(rule), rule.generation
        try:
            if key not in self._specs:
                self._specs[key] = RuleSpec.model_validate(rule.resource.spec)
            spec = self._specs[key]
            return spec.when != DRIFT and self._look(rule, spec)
        except Exception as error:  # which must not stop the other rules
            address = rule.resource.address
            _log.warning("%s will try again: %s", address, error, extra={"resource": address})
            return False

    def _look(self, rule: Stored, spec: RuleSpec) -> bool:
        """Deals with what is new; returns whether the rule acted."""
        rule, course = self._begin(rule, spec)
        has_acted = course.firing is not None
        if has_acted:
            rule, course = self._finish(rule, course)
        news, end = self.feed.news(rule, spec, course)
        waited: tuple[Condition, ...] = ()
        for place, (happening, reached) in enumerate(news):
            is_late = place > 0 and self.clock.now() >= self._until
            decision = None if is_late else self._decide(rule, spec, happening)
            if decision is None:
                end = course
                break
            if isinstance(decision, Firing):
                rule, course = self._fire(rule, reached, decision, *waited)
                has_acted, waited = True, ()
            else:
                waited, course = (Condition(WAITED, True, spec.when, decision),), reached
        stored = course_of(rule)
        is_far = stored is None or end.position >= stored.position + _KEPT or spec.when == SCHEDULE
        if waited or (is_far and end != stored):
            self._save(rule, end, *waited)
        self.feed.saw(rule, end)
        return has_acted

    def _begin(self, rule: Stored, spec: RuleSpec) -> tuple[Stored, Course]:
        """The rule's course; one with a new scope begins with what happens from then on."""
        course, scope = course_of(rule), scope_of(rule, spec)
        if course and rule.status.observed_generation == rule.generation:
            return rule, replace(course, scope=scope)
        firing = course.firing if course and self._wants(rule, spec, course.firing) else None
        if course and course.scope == scope:
            return self._save(rule, replace(course, firing=firing))
        course = Course(spec.when, self.feed.start(rule, spec, course), firing=firing, scope=scope)
        text = "no matching event has happened yet"
        return self._save(rule, course, Condition(WAITED, True, spec.when, text))

    def _wants(self, rule: Stored, spec: RuleSpec, firing: Firing | None) -> bool:
        """Whether a changed rule still wants what it decided before."""
        if firing is None or spec.dry_run:
            return False
        is_same = (spec.then, spec.alias) == (firing.then, firing.alias)
        return is_same and self.feed.selects(rule, spec, firing.family)

    def _decide(self, rule: Stored, spec: RuleSpec, happening: Happening) -> Firing | str | None:
        """What to do about something that happened, or why nothing.

        None while the version's training goes on: its gates decide at the end.
        """
        try:
            version = self._version(happening)
            if is_open(self.catalog, version):
                return None
            return self._judge(rule, spec, happening, version)
        except Unavailable:
            raise
        except TondoError as error:
            return error.what

    def _judge(
        self, rule: Stored, spec: RuleSpec, happening: Happening, version: ModelVersion
    ) -> Firing | str:
        now, why = self.clock.now(), f"{version.name} {happening.text}"
        if spec.only_if:
            champion = self._champion(version, spec)
            outcome = evaluate(spec.only_if, facts_of(version, champion, now, happening.alert))
            why += f"; {outcome.text}" if outcome.text else ""
            if not outcome.holds:
                return f"{why}, so only_if does not hold"
        limits = RetrainingPolicy(0, spec.cool_down, spec.budget, spec.budget_window)
        if early := too_early(self._actions(rule, spec)[version.family], limits, now):
            return f"{why}, but {early}"
        if spec.dry_run:
            return f"{why}; it would {spec.then}, but this is a dry run"
        return Firing(
            then=spec.then,
            alias=spec.alias,
            family=version.family,
            version=version.version,
            why=why,
            changes=self.catalog.position(),
            moves=self.gallery.position(),
            run=new_run_id(version.family),
        )

    def _version(self, happening: Happening) -> ModelVersion:
        if happening.version is not None:
            return self.gallery.get(happening.family, happening.version)
        newest = self.gallery.search(replace(having("family", happening.family), limit=1))
        if not newest:
            raise NotFound(f"{happening.family} has no versions")
        return newest[0]

    def _champion(self, version: ModelVersion, spec: RuleSpec) -> ModelVersion | None:
        """The champion, or the one that a version replaced, if the event is about the version."""
        moves = self.gallery.history(version.family)
        number = aliases_of(moves).get(CHAMPION)
        if number == version.version and spec.when not in (ALERT, SCHEDULE):
            replaced = (
                move.previous
                for move in reversed(moves)
                if (move.alias, move.to) == (CHAMPION, number) and move.previous != number
            )
            number = next(replaced, None)
        return None if number is None else self.gallery.get(version.family, number)

    def _actions(self, rule: Stored, spec: RuleSpec) -> Mapping[str, list[int]]:
        """When the rule acted on each family (UTC µs), as far as it limits the rule now."""
        key = key_of(rule), rule.generation
        if key not in self._earlier:
            times = self._earlier[key] = defaultdict[str, list[int]](list)
            since = self.clock.now() - max(spec.cool_down, spec.budget_window)
            for event in self.catalog.events("Rule", rule.resource.name, since=since):
                family = str(event.data.get("of")).rpartition(":")[0]
                if event.data.get("order") == _FAILED:
                    del times[family][-1:]
                else:
                    times[family].append(event.at)
        return self._earlier[key]

    def _fire(
        self, rule: Stored, course: Course, firing: Firing, *conditions: Condition
    ) -> tuple[Stored, Course]:
        """Records a decision, for the audit and in case of a kill, then carries it out."""
        course = replace(course, firing=firing)
        rule = self._order(rule, course, firing.about, firing.then, firing.why, *conditions)
        self._earlier[key_of(rule), rule.generation][firing.family].append(self.clock.now())
        return self._finish(rule, course)

    def _finish(self, rule: Stored, course: Course) -> tuple[Stored, Course]:
        """Carries a decision out, or finds that this was done before a kill."""
        firing = course.firing
        assert firing is not None
        try:
            text = f"{firing.about}: {self.act(rule.resource, firing)}"
        except Exception as error:
            return self._failed(rule, course, firing, error)
        condition = Condition(ACTED, True, firing.then, text)
        return self._save(rule, replace(course, firing=None), condition)

    def _failed(
        self, rule: Stored, course: Course, firing: Firing, error: Exception
    ) -> tuple[Stored, Course]:
        """Lets the rule go on, unless the action may succeed later: then raises the error."""
        what, hint = getattr(error, "what", str(error)), getattr(error, "hint", "")
        text, is_refused = f"{firing.about}: {what}", isinstance(error, TondoError)
        tries = firing.tries + (0 if isinstance(error, Unavailable) else 1)
        if isinstance(error, Unavailable) or (not is_refused and tries < _TRIES):
            condition = Condition(ACTED, False, "TryingAgain", text, hint=hint)
            self._save(rule, replace(course, firing=replace(firing, tries=tries)), condition)
            raise error
        reason = "Refused" if is_refused else "Failed"
        condition = Condition(ACTED, False, reason, text, hint=hint)
        course = replace(course, firing=None)
        if earlier := self._earlier.get((key_of(rule), rule.generation)):
            del earlier[firing.family][-1:]
        return self._order(rule, course, firing.about, _FAILED, what, condition), course

    def _order(
        self, rule: Stored, course: Course, of: str, order: str, why: str, *conditions: Condition
    ) -> Stored:
        """Saves the course together with an order for the audit."""

        def changed(before: Status, now: int) -> Status:
            return status_of(rule, before, course, now, *conditions)

        data = {"order": order, "of": of, "reason": why}
        return self.catalog.order("Rule", rule.resource.name, changed, rule.resource.address, data)

    def _save(self, rule: Stored, course: Course, *conditions: Condition) -> tuple[Stored, Course]:
        status = status_of(rule, rule.status, course, self.clock.now(), *conditions)
        return self.catalog.set_status("Rule", rule.resource.name, status), course


def make_rules(platform: Platform, catalog: Catalog, gallery: Registry, train: Train) -> Rules:
    """The rules of an installation, for the process that writes to its catalog and registry."""
    clock, alerts = platform.clock, AlertBook(platform.home.alerts)
    commands = ControlService(catalog, gallery, platform.table_sizes)
    is_heard = platform.settings.alerts.has_receiver
    act = Actions(catalog, gallery, commands, alerts, train, clock, is_heard)
    feed = Feed(catalog, gallery, logs_of(catalog, gallery, alerts), clock)
    return Rules(catalog, gallery, feed, act, clock)
