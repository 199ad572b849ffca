"""Reads a service's features for requests: keys in, values with states and positions out."""

from __future__ import annotations

import operator
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress

from tondo.features.algebra.finishing import Finished
from tondo.features.algebra.state import NEVER
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import FOREVER, SECOND
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online import outage
from tondo.features.online.cache import CellCache, Entry
from tondo.features.online.outage import Substitution
from tondo.features.online.served import Group, Known, Position, Served, ServedMany
from tondo.features.online.store import Found, OnlineReads
from tondo.features.online.views import Row, ViewReader, add_derived, request_features, splitter
from tondo.features.system.clock import Clock

HEARD = 30 * SECOND
"""The shortest silence of a source that counts, in µs: quiet sources report every 10 to 20 s."""
Entries = list[tuple[Entry | None, str]]
"""What is known of the entities of a row, by view, and where that came from."""
_MANY = 32
"""For fewer rows, an answer for each takes less time than sorting them by entity."""
CACHED, FETCHED, OVERDUE, SNAPSHOT = "L1", "store", "L1, past its life", "snapshot"
UNKNOWN = "none"
Part = tuple[list[Finished], Position, tuple[str, int]]
"""Of one entity: the values of a view, their position, and the tier and age for ``Served``."""
LookUp = Callable[[int, Row], Part | None]
"""Returns the part of the view with this number for a row, or None if it is not open."""


class FeatureReader:
    """Reads a service's features for many rows at once.

    Cells are cached for ``cache_us``, by the clock or, with ``clock: replay``, by the query time. A
    store that does not answer is never taken for "no events". Instead, cached cells that are young
    enough for the service's ``max_staleness``, or without one for ``BRIDGED``, are served as
    ``stale``, or else the values of the ``snapshot``. If there are none, the value is an ``error``,
    or its default if the service has one. ``tiers`` counts the entities by where they came from.
    """

    def __init__(
        self,
        plan: ServicePlan,
        store: OnlineReads,
        *,
        cache_us: int,
        clock: Clock,
        snapshot: OnlineReads | None = None,
        tiers: Counter[str] | None = None,
    ) -> None:
        self._store = store
        self._snapshot = snapshot
        self._tiers = Counter[str]() if tiers is None else tiers
        self._clock = clock
        self._is_replay = plan.clock == "replay"
        self._cache = CellCache(cache_us)
        self._max_staleness = plan.max_staleness
        self._views = [ViewReader(view) for view in plan.views]
        places: dict[str, int] = {}
        for view in self._views:
            for name in view.names:
                places[f"{view.role}:{name}"] = len(places)
        self._derived = request_features(plan.requests, places)
        self._split = splitter([places[output.ref] for output in plan.outputs])
        spans = (min(view.windows.values(), default=FOREVER) for view in self._views)
        self._spans = [max(span, HEARD) for span in spans]
        allowed = FOREVER if plan.max_staleness is None else plan.max_staleness
        self._fresh_for = [min(span, allowed) for span in self._spans]
        self._substitution = Substitution(plan, [view.windows for view in self._views])
        self._no_substitutes = ["none"] * len(plan.outputs)
        self._many: ManyReader | None = None
        with suppress(KeyError):
            self._many = ManyReader(plan, self._views)

    def read(self, rows: Sequence[Row], q: Sequence[int]) -> Sequence[Served]:
        """One answer for each row at its query time (UTC µs), in order, even if the store fails."""
        moments = q if self._is_replay else [self._clock.now()] * len(q)
        if len(rows) >= _MANY and self._many is not None and q.count(q[0]) == len(q):
            moment, at = moments[0], q[0]
            many = self._many.read(rows, at, lambda j, row: self._part(j, row, moment, at))
            if many is not None:
                self._tiers[CACHED] += len(rows) * len(self._views)
                return many
        answers = self._at_hand(rows, moments, q)
        rest = [i for i, answer in enumerate(answers) if answer is None]
        self._tiers[CACHED] += (len(rows) - len(rest)) * len(self._views)
        if rest:
            times = [moments[i] for i in rest], [q[i] for i in rest]
            for i, entries in zip(
                rest, self._entries([rows[i] for i in rest], *times), strict=True
            ):
                answers[i] = self._served(rows[i], q[i], moments[i], entries)
        return answers  # type: ignore[return-value]

    def _at_hand(
        self, rows: Sequence[Row], moments: Sequence[int], q: Sequence[int]
    ) -> list[Served | None]:
        """The answers that need nothing but fresh cells from the cache; None for the others.

        Each entity is looked up only once for rows of the same time.
        """
        answers: list[Served | None] = []
        by_entity: list[dict[object, Part | None]] = []
        before = None
        for row, moment, at in zip(rows, moments, q, strict=True):
            if at != before:
                by_entity, before = [{} for _ in self._views], at
            answers.append(self._joined(row, moment, at, by_entity))
        return answers

    def _joined(
        self, row: Row, moment: int, at: int, by_entity: list[dict[object, Part | None]]
    ) -> Served | None:
        values: list[Finished] = []
        positions: dict[str, Position] = {}
        tiers: dict[str, tuple[str, int]] = {}
        for j, (view, parts) in enumerate(zip(self._views, by_entity, strict=True)):
            entity = view.entity(row)
            if entity in parts:
                part = parts[entity]
            else:
                part = parts[entity] = self._part(j, row, moment, at)
            if part is None:
                return None
            of_view, positions[view.role], tiers[view.role] = part
            values += of_view
        add_derived(values, self._derived, row, at)
        answer, states = self._split(values)
        if "error" in states:
            return None
        return Served(answer, states, self._no_substitutes.copy(), positions, at, tiers, True)

    def _part(self, j: int, row: Row, moment: int, at: int) -> Part | None:
        """The values of one view at ``at``, if they are fresh in the cache."""
        view = self._views[j]
        key = view.key(row)
        entry = None if key is None else self._cache.fresh((j, key), moment, at)
        if entry is None or at - entry.through > self._fresh_for[j]:
            return None
        return self._view_values(view, entry, at), entry.position, ("L1", _age(entry, moment))

    def _entries(
        self, rows: Sequence[Row], moments: Sequence[int], q: Sequence[int]
    ) -> list[Entries]:
        """The entries by row and view; None for a null key, or if the store does not answer."""
        fresh = self._cache.fresh
        entries: list[Entries] = []
        missing: dict[int, list[tuple[int, int, bytes]]] = {}
        for i, (row, moment, at) in enumerate(zip(rows, moments, q, strict=True)):
            of_row: Entries = []
            for j, view in enumerate(self._views):
                key = view.key(row)
                entry = None if key is None else fresh((j, key), moment, at)
                of_row.append((entry, CACHED))
                if entry is None and key is not None:
                    missing.setdefault(at, []).append((i, j, key))
            entries.append(of_row)
        for at, lookups in missing.items():
            self._fetch(lookups, at, moments, entries)
        return entries

    def _fetch(
        self,
        lookups: list[tuple[int, int, bytes]],
        at: int,
        moments: Sequence[int],
        entries: list[Entries],
    ) -> None:
        cells = {(self._views[j].id, key): None for _, j, key in lookups}
        answers: Mapping[tuple[str, bytes], Found | None] = {}
        with suppress(Unavailable):
            self._see_versions({j for _, j, _ in lookups})
            answers = self._answers(list(cells), at)
        opened: dict[tuple[int, bytes], Entry | None] = {}
        for i, j, key in lookups:
            if (j, key) not in opened:
                answer = answers.get((self._views[j].id, key))
                opened[j, key] = self._opened(j, key, answer, moments[i])
            entry = opened[j, key]
            entries[i][j] = (entry, FETCHED) if entry else self._instead(j, key, at)

    def _see_versions(self, views: Iterable[int]) -> None:
        """Records current versions for replays, whose answers may come from the previous one."""
        if self._cache.is_used and self._is_replay:
            for j in views:
                for version in self._store.versions(self._views[j].id)[:1]:
                    self._cache.see(j, version)

    def _answers(
        self, cells: list[tuple[str, bytes]], at: int
    ) -> dict[tuple[str, bytes], Found | None]:
        """The store's answers, except for damaged cells, which do not affect others."""
        try:
            return dict(zip(cells, self._store.read(cells, at), strict=True))
        except DamagedData:
            one_by_one = (self._answers([cell], at) for cell in cells if len(cells) > 1)
            return {cell: answer for part in one_by_one for cell, answer in part.items()}

    def _opened(self, j: int, key: bytes, answer: Found | None, moment: int) -> Entry | None:
        if answer is None:
            return None
        try:
            entry = self._views[j].opened(answer, moment)
        except DamagedData:
            return None
        if answer.version is not None:
            if not self._is_replay:
                self._cache.see(j, answer.version)
            self._cache.put((j, key), entry, entry.through + self._fresh_for[j])
        return entry

    def _instead(self, j: int, key: bytes, at: int) -> tuple[Entry | None, str]:
        """What is known of an entity while the store does not answer, and where it came from."""
        entry = self._overdue((j, key), at)
        if self._snapshot is None or (entry is not None and self._is_whole(j, entry, at)):
            return entry, OVERDUE
        stored = outage.snapshot_entry(self._snapshot, self._views[j], key, at)
        if stored is None:
            return entry, OVERDUE
        cached = self._cache.any((j, key))
        if cached is None or max(cached.through, cached.floor) >= at:
            return stored, SNAPSHOT
        # The cached entry is too old to be used as of now, but not as of its own time.
        return max(stored, cached, key=operator.attrgetter("through")), SNAPSHOT

    def _overdue(self, key: tuple[int, bytes], q: int) -> Entry | None:
        """A cached entry that may still be served as stale while the store does not answer."""
        entry = self._cache.any(key)
        if entry is None:
            return None
        if self._max_staleness is None:
            return entry if q - entry.since <= outage.BRIDGED else None
        return entry if q - entry.through <= self._max_staleness else None

    def _is_whole(self, j: int, entry: Entry, q: int) -> bool:
        """Whether an overdue entry has a value for every window; see ``still_known``."""
        return self._max_staleness is not None or q - entry.since <= self._spans[j]

    def _served(self, row: Row, q: int, moment: int, entries: Entries) -> Served:
        at = q if self._is_replay else self._not_before_heads(q, entries)
        values: list[Finished] = []
        positions: dict[str, Position] = {}
        tiers: dict[str, tuple[str, int]] = {}
        unheard: dict[int, int] = {}
        overdue = late = old = 0
        for j, (view, (entry, origin)) in enumerate(zip(self._views, entries, strict=True)):
            if entry is None:
                is_null = any(row[name] is None for name in view.keys)
                values += view.null if is_null else view.unknown
                self._tiers[UNKNOWN] += not is_null
                continue
            positions[view.role] = entry.position
            if origin is SNAPSHOT:
                values += outage.values_then(view, entry, at)
                tiers[view.role] = (SNAPSHOT, at - entry.through)
                old |= 1 << j
                continue
            of_view = self._view_values(view, entry, at)
            is_bridged = origin is OVERDUE and self._max_staleness is None
            values += outage.still_known(view, of_view, at - entry.since) if is_bridged else of_view
            tier = CACHED
            if origin is FETCHED:
                tier = entry.origin.tier if entry.origin else FETCHED
            tiers[view.role] = (tier, _age(entry, moment))
            overdue |= (origin is OVERDUE) << j
            age = at - entry.through
            if age > self._fresh_for[j]:
                late |= self._is_late(entry, at) << j
                if age > self._spans[j]:
                    unheard[j] = age
        self._tiers.update(tier for tier, _ in tiers.values())
        add_derived(values, self._derived, row, at)
        answer, states = self._split(values)
        if overdue or late or old or unheard or "error" in states:
            substitutes = self._substitution.replace(answer, states, overdue, late, unheard, old)
        else:
            substitutes = self._no_substitutes.copy()
        return Served(answer, states, substitutes, positions, at, tiers)

    def _view_values(self, view: ViewReader, entry: Entry, at: int) -> list[Finished]:
        memo = entry.memo
        if memo is not None and memo.begins <= at < memo.ends:
            return view.moved(memo.values, at)
        if at <= entry.floor or not entry.is_published:
            return view.unknown
        try:
            return view.values(entry, at)
        except DamagedData:
            return view.unknown

    def _not_before_heads(self, q: int, entries: Entries) -> int:
        """The query time, but later than the newest event that is already in a head."""
        newest = max([entry.newest for entry, _ in entries if entry is not None], default=NEVER)
        return max(q, newest + 1)

    def _is_late(self, entry: Entry, at: int) -> bool:
        """Whether even the store's own data is staler than the service allows."""
        if self._max_staleness is None or not entry.is_published:
            return False
        return at - entry.through > self._max_staleness


def _age(entry: Entry, moment: int) -> int:
    """How long ago (µs) the store returned an entry."""
    return max(moment - entry.since, 0)


class ManyReader:
    """Reads a plan whose request fields are not combined with stored features."""

    def __init__(self, plan: ServicePlan, views: Sequence[ViewReader]) -> None:
        """Raises KeyError for other plans."""
        places: dict[str, int] = {}
        self._derived = request_features(plan.requests, places)
        self._computed = _Chosen(plan, places)
        self._views = [
            (view, _Chosen(plan, {f"{view.role}:{name}": i for i, name in enumerate(view.names)}))
            for view in views
        ]

    def read(self, rows: Sequence[Row], at: int, look_up: LookUp) -> ServedMany | None:
        """The answers as of ``at`` (µs), or None if some value is an error or not at hand."""
        groups = []
        for number in range(len(self._views)):
            group = self._stored(number, rows, look_up)
            if group is None:
                return None
            groups.append(group)
        if self._derived:
            answers = [one for row in rows if (one := self._of_request(row, at)) is not None]
            if len(answers) < len(rows):
                return None
            groups.append(Group("", self._computed.outputs, answers, [*range(len(rows))]))
        return ServedMany(groups, at, len(rows))

    def _stored(self, number: int, rows: Sequence[Row], look_up: LookUp) -> Group | None:
        view, chosen = self._views[number]
        entities = [*map(view.entity, rows)]
        distinct = dict(zip(entities, rows, strict=True))
        answers = []
        for row in distinct.values():
            part = look_up(number, row)
            if part is None or (one := chosen.of(*part)) is None:
                return None
            answers.append(one)
        places = {entity: place for place, entity in enumerate(distinct)}
        return Group(view.role, chosen.outputs, answers, [places[entity] for entity in entities])

    def _of_request(self, row: Row, at: int) -> Known | None:
        values: list[Finished] = []
        add_derived(values, self._derived, row, at)
        return self._computed.of(values)


class _Chosen:
    """The outputs of a plan among the values at these places, which are by ``role:feature``."""

    def __init__(self, plan: ServicePlan, places: Mapping[str, int]) -> None:
        chosen = {n: places[out.ref] for n, out in enumerate(plan.outputs) if out.ref in places}
        self.outputs = tuple(chosen)
        self._split = splitter([*chosen.values()])

    def of(
        self,
        values: list[Finished],
        position: Position | None = None,
        tier: tuple[str, int] | None = None,
    ) -> Known | None:
        """The outputs of one entity, or None if one of them is an error."""
        outputs, states = self._split(values)
        return None if "error" in states else (outputs, states, position, tier)
