"""How far each rule has come, and what is new for it; one look reads it for all rules."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace

from tondo.app.automation.service.happenings import Happening, Log, Registry
from tondo.app.catalog.cron import latest_time, times_after
from tondo.app.catalog.resources import Condition, Status, Stored
from tondo.app.catalog.selecting import Home, homes_of, is_pattern, selects
from tondo.app.catalog.specs import SCHEDULE, RuleSpec
from tondo.app.catalog.store import Catalog
from tondo.app.monitoring.policy.retraining import WATCHING
from tondo.app.times import written
from tondo.features.durations import DAY
from tondo.features.system.clock import Clock

PAGE = 2_000
"""A rule looks at so many things in one go, so that an import stops nothing else."""
Key = tuple[str, int]


@dataclass(frozen=True, slots=True)
class Firing:
    """What a rule decided to do (``then``) about a version, and may not have finished.

    ``changes`` and ``moves`` are the positions of the catalog and of the model registry before it.
    What the rule changed after them belongs to this firing. ``run`` is the name for a training.
    ``tries`` counts failures.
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
    def about(self) -> str:
        """``family:version``."""
        return f"{self.family}:{self.version}"


@dataclass(frozen=True, slots=True)
class Course:
    """What a rule has dealt with: everything in the log of ``event`` until ``position``.

    For times, ``position`` is the last one (UTC µs), and ``family`` the one that it has come to, or
    empty if it is done with all. ``scope`` is what the rule looked at; see ``scope_of``.
    """

    event: str
    position: int
    family: str = ""
    firing: Firing | None = None
    scope: str = ""


News = tuple[Sequence[tuple[Happening, Course]], Course]
"""What happened, each with the course after it, and the course after all of it."""


@dataclass(slots=True)
class Feed:
    """Reads the logs from where each rule has come to."""

    catalog: Catalog
    gallery: Registry
    logs: Mapping[str, Log]
    clock: Clock
    _seen: dict[tuple[Key, str], int] = field(default_factory=dict)
    _latest: dict[int, int] = field(default_factory=dict)
    _pages: dict[tuple[int, int], Sequence[Happening]] = field(default_factory=dict)
    _homes: Mapping[str, Home] = field(default_factory=dict)

    def renew(self) -> None:
        """Begins a look at all rules. They usually have come to the same place in a log."""
        self._latest, self._pages, self._homes = {}, {}, {}

    def start(self, rule: Stored, spec: RuleSpec, course: Course | None) -> int:
        """The position from which a new rule, or one with another scope, looks at what happens."""
        now = self.clock.now()
        since = min(rule.created_at if rule.generation == 1 else rule.updated_at, now)
        if spec.when == SCHEDULE:
            return since
        position = self.logs[spec.when].position_at(since, now)
        if course and course.event == spec.when:
            # What happened since the last look counts, but nothing that did not concern it then.
            return max(course.position, self._seen.get((key_of(rule), spec.when), position))
        return position

    def news(self, rule: Stored, spec: RuleSpec, course: Course) -> News:
        """What is new since the course, for a rule that is not on drift."""
        if spec.when == SCHEDULE:
            return self._times(rule, spec, course)
        log, seen = self.logs[spec.when], self._seen.get((key_of(rule), spec.when), 0)
        after = max(course.position, seen)
        place = id(log)
        if place not in self._latest:
            self._latest[place] = log.latest()
        if self._latest[place] <= after:
            return (), course
        if (place, after) not in self._pages:
            self._pages[place, after] = log.after(after, PAGE)
        page = self._pages[place, after]
        its = [h for h in page if h.event == spec.when and self.selects(rule, spec, h.family)]
        end = page[-1].position if page else after
        if len(page) < PAGE:
            end = max(end, self._latest[place])  # the page may have what was added since
        news = [(happening, replace(course, position=happening.position)) for happening in its]
        return news, replace(course, position=end)

    def saw(self, rule: Stored, course: Course) -> None:
        """Remembers how far a rule has come, which is not on disk each time."""
        place = key_of(rule), course.event
        self._seen[place] = max(course.position, self._seen.get(place, 0))

    def selects(self, rule: Stored, spec: RuleSpec, family: str) -> bool:
        """Whether a rule is about a family."""
        project = rule.resource.project
        is_narrow = bool(spec.labels) or (project != "" and is_pattern(spec.given))
        if is_narrow and not self._homes:
            stored = self.catalog.list("Deployment", "ModelFamily", "Project")
            self._homes = homes_of(each.resource for each in stored)
        return selects(project, spec, family, self._homes.get(family, Home()))

    def _times(self, rule: Stored, spec: RuleSpec, course: Course) -> News:
        """The latest time that is due, for each family."""
        now = self.clock.now()
        if course.position > now + DAY:  # the clock was wrong by more than a correction
            course = replace(course, position=now, family="")
        due = course.position
        if not course.family:
            first = next(times_after(spec.cron, spec.timezone, due), None)
            if first is None or first > now:
                return (), course
            due = latest_time(spec.cron, spec.timezone, first, now)
        families = (name for name in self.gallery.families() if name > course.family)
        left = [family for family in families if self.selects(rule, spec, family)]
        text = f"was checked, as scheduled for {written(due)}"
        done = replace(course, position=due, family="")
        news = [
            (Happening(0, due, SCHEDULE, family, text=text), replace(done, family=family))
            for family in left[:PAGE]
        ]
        return news, done if len(left) <= PAGE else news[-1][1]


def key_of(rule: Stored) -> Key:
    """Tells rules apart, also from one of the same name before."""
    return rule.resource.name, rule.created_at


def scope_of(rule: Stored, spec: RuleSpec) -> str:
    """What a rule looks at. If it stays the same, a changed rule goes on where it was."""
    times, labels = (spec.cron, spec.timezone), sorted(spec.labels.items())
    return json.dumps([rule.resource.project, spec.given, labels, spec.when, *times])


def course_of(rule: Stored) -> Course | None:
    """The course in a rule's status; None before the first look."""
    detail = dict(rule.status.detail)
    if "event" not in detail:
        return None
    firing = detail.pop("firing", None)
    return Course(**detail, firing=Firing(**firing) if firing else None)


def status_of(
    rule: Stored, before: Status, course: Course, now: int, *conditions: Condition
) -> Status:
    """The status with a course. The ``conditions`` replace those of their type."""
    detail = {name: value for name, value in asdict(course).items() if value is not None}
    return Status(rule.generation, WATCHING, before.with_conditions(now, *conditions), detail)
