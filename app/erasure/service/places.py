"""Every place of an installation that stores data by entity key, and how to erase from it.

Each function cleans one kind of place and is idempotent: a second call removes 0 rows.
"""

from __future__ import annotations

import shutil
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.backup.service.standby import Standby, is_kept
from tondo.app.data.service.prediction_table import LakePredictions
from tondo.app.erasure.service import feature_values
from tondo.app.erasure.service.copies import SERVED
from tondo.app.erasure.service.keyless_rows import keyless_rows
from tondo.app.erasure.service.lineage import Verdict
from tondo.app.erasure.service.raw_messages import in_stored_messages
from tondo.app.erasure.service.scope import Scope, online_views
from tondo.app.erasure.service.survey import SubjectEvents, Survey
from tondo.app.errors import Conflict
from tondo.app.streams.service.processors import checkpoint_folder
from tondo.features.definitions.sources import Source
from tondo.features.definitions.subject import Subject
from tondo.features.offline.ingest import REPLACED
from tondo.features.offline.lake import OFFSET, PARTITION, Erased, Lake, Matcher
from tondo.features.offline.training_set import (
    SPINE,
    erase_from_parquet,
    erase_from_training_set,
    has_rows_of,
)
from tondo.features.online.store import OnlineStore
from tondo.features.stream.checkpoint import erase_cells
from tondo.features.stream.checkpoint_metadata import QUARANTINE
from tondo.features.stream.ids import SPACE as IDS
from tondo.features.stream.joins import has_ids
from tondo.features.stream.message_letters import RAW, VALUE
from tondo.features.stream.snapshots import Snapshots
from tondo.serving.prediction_logs.buffer import LOG_PREFIX
from tondo.serving.prediction_logs.spool import SpoolCommitter

KeysOf = Callable[[str], frozenset[bytes]]
_LOGGED = ("family", "version", "service", "entities", "request")
_NOTHING = "nothing to remove"
_WITH_OTHERS = "cells of others removed, which had the key as a value"


@dataclass(frozen=True, slots=True)
class Place:
    """The result for one place: its kind and name, how it was cleaned, and how much was removed.

    ``looked`` counts the searched files or similar units, ``rows`` the removed rows, and ``bytes``
    is the size of the replaced files. ``projects`` own the place; none if it is the platform's.
    """

    kind: str
    name: str
    how: str
    looked: int
    rows: int
    bytes: int = 0
    projects: tuple[str, ...] = ()


def spool(survey: Survey) -> Iterator[Place]:
    """Prediction records that are not in the lake yet: commits them, to be erased there."""
    folder = survey.platform.home.spool
    if not folder.exists():
        return
    SpoolCommitter(folder, LakePredictions(survey.platform.lake())).commit()
    # What is left are incomplete files, which no running process will finish.
    torn = [path for path in folder.glob("*/*") if survey.scope.searches_log(path.parent.name)]
    for path in torn:
        path.unlink()
    yield Place("spool", "predictions", "committed to the lake and erased there", len(torn), 0)


def tables(survey: Survey) -> Iterator[Place]:
    """Lake tables with the entity's keys, dead letters and prediction logs, in all snapshots."""
    if not survey.platform.has_lake:
        return
    lake, scope = survey.platform.lake(), survey.scope
    for name in lake.tables():
        if name.startswith(LOG_PREFIX):
            if scope.searches_log(name):
                values = scope.subject.within(()).also_in(scope.log_key_values(name))
                features = [way[0] for way in values.ways(lake.describe(name).schema)]
                matches = _logged(survey, name, values)
                yield _table(lake, name, [*_LOGGED, *features], matches, scope.log(name))
            continue
        schema, verdict = lake.describe(name).schema, scope.lineage.table(name)
        subject = scope.subject.within(verdict.erased)
        columns = list(dict.fromkeys(c for way in subject.ways(schema) for c in way))
        events = [each for each in survey.events if name in each.tables and each.rows]
        if subject.columns and VALUE in schema.names:
            columns += RAW
        if columns or events:
            columns += [PARTITION, OFFSET] if events else []
            erased = _table(lake, name, columns, _stored(subject, events), verdict)
            if erased.rows:  # features that were served before can no longer be computed again
                marked = {REPLACED: str(survey.platform.clock.now())}
                lake.append(name, schema.empty_table(), summary=marked)
            yield erased


def online(survey: Survey) -> Iterator[Place]:
    """All online versions of the views whose keys include the entity's."""
    if views := online_views(survey.platform):
        yield from _cells(survey, "online", survey.platform.online(), views)


def outage(survey: Survey) -> Iterator[Place]:
    """Feature snapshots for outages; if all of them may be affected, new ones replace them."""
    folder = survey.platform.home.outage
    if not folder.exists():
        return
    store = survey.platform.outage_store()
    if store is not None and not all(map(survey.scope.reads_entity, store.views())):
        yield from _cells(survey, "outage snapshot", store, store.views())
    else:
        shutil.rmtree(folder)
        how = "removed; the next one is taken within a day"
        yield Place("outage snapshot", "of feature views", how, 1, 0)
    survey.platform.share_outage_store()


def exchanged(survey: Survey) -> Iterator[Place]:
    """Files that nodes exchanged through the storage: removes what killed tasks have left."""
    if survey.platform.settings.storage.url:
        survey.platform.clear_exchange()
        yield Place("exchange", "between nodes", "removed", 1, 0)


def standby(survey: Survey) -> Iterator[Place]:
    """The copy of the home on the storage: replaces what was cleaned in the home."""
    if is_kept(survey.platform.settings):
        Standby(survey.platform).update()
        yield Place("copy", "of the home, on the storage", "made again", 1, 0)


def shared_cache(survey: Survey) -> Iterator[Place]:
    """The replicas' shared cache: empties it, since its keys do not name the entity."""
    cache = survey.platform.shared_cache()
    if cache is not None:
        yield Place("cache", "shared by replicas", "emptied", cache.clear(), 0)


def checkpoints(survey: Survey) -> Iterator[Place]:
    """Checkpoints of stream partitions and their snapshots, with the ids of the entity's events."""
    folder = checkpoint_folder(survey.platform)
    ids = frozenset().union(*(events.ids for events in survey.events))

    def keys(space: str) -> frozenset[bytes]:
        return survey.keys(space.partition("/")[0])

    def joined_ids(space: str) -> frozenset[bytes]:
        """Events of different streams can have the same id."""
        views = survey.scope.inventory.view_versions(space.partition("/")[0])
        streams = {view.item.source.stream for view in views}
        events = (each for each in survey.events if not views or each.source.stream in streams)
        return frozenset().union(*(each.ids for each in events))

    for events in survey.events:
        owners = _owners(survey.scope.lineage.table(events.source.table))
        for partition in range(events.source.partitions):
            stream, name = str(events.source.stream), f"{events.source.stream}/{partition}"
            snapshots = survey.platform.snapshots(stream, partition)
            path = folder / stream / str(partition)
            cells, copies = checkpoint_of(
                events, partition, path, snapshots, keys, ids, cache(joined_ids)
            )
            how = "rewritten without the entity's state and ids"
            yield Place("checkpoint", name, how, 1, cells, projects=owners)
            how = "rewritten like the checkpoint"
            yield Place("snapshots", name, how, 1, copies, projects=owners)


def logs(survey: Survey) -> Iterator[Place]:
    """Event logs: blanks each event but keeps its offset. They must be cleaned last."""
    for events in survey.events:
        stream, partitions = str(events.source.stream), events.source.partitions
        log: Any = survey.platform.event_log(stream, partitions)
        with closing(log):
            rows = log.erase(events.offsets)
        owners = _owners(survey.scope.lineage.table(events.source.table))
        how = "events blanked, offsets kept" if rows else _NOTHING
        yield Place("event log", stream, how, partitions, rows, projects=owners)


def remains(scope: Scope) -> list[str]:
    """Erased data that servers still keep for a while, and until when."""
    platform = scope.platform
    left = list(platform.online().remains())
    settings = platform.settings
    if folder := settings.stream.checkpoint_dir or (settings.storage.url and platform.home.run):
        fate = "unused, and removed when a worker starts there"
        left.append(f"checkpoints in {folder} on other nodes: {fate}")
    if any(platform.home.work.glob("*/*/*")):
        left.append(f"uploads and results in {platform.home.work}: removed when a day old")
    for source, verdict in scope.streams():
        if verdict.erased:
            with suppress(Conflict):  # the survey reports a log that cannot be opened
                log: Any = platform.event_log(str(source.stream), source.partitions)
                with closing(log):
                    left += log.remains()
    return list(dict.fromkeys(left))


def views_to_materialize(done: Sequence[Place]) -> list[str]:
    """The views in which other entities have lost their cells."""
    return sorted({p.name.partition("@")[0] for p in done if p.rows and p.how == _WITH_OTHERS})


def joined_values(survey: Survey) -> Iterator[str]:
    """Messages about online views that got the key through a join, in cells that are not known."""
    scope = survey.scope
    for view_id in online_views(survey.platform):
        for view in (each.item for each in scope.inventory.view_versions(view_id)[-1:]):
            joined = feature_values.in_cells(scope.lineage, view) & view.source.joined.keys()
            if joined and _has_changed(view.source, survey):
                yield (
                    f"online view {view.name} may have the key as a value of {min(joined)}: "
                    "materialize it twice, which replaces both kept versions, then erase again"
                )


def training_sets(survey: Survey) -> Iterator[Place]:
    """Training sets: marks those that lost rows, or whose source events were erased, as erased."""
    folder = survey.platform.home.training_sets
    for left_over in folder.glob(".making-*"):
        shutil.rmtree(left_over)
    scope = survey.scope
    for path, plan, verdict in scope.training_sets():
        _note_undecided(survey, path, verdict)
        others = (part.view for part in plan.views if not scope.lineage.keys_in(part.view))
        is_stale = any(_has_changed(view.source, survey) for view in others)
        origins = scope.copies.of_set(path).origins
        is_stale |= any(origin.table in survey.changed and not verdict.erased for origin in origins)
        values = feature_values.in_plan(scope.lineage, plan)
        subject = scope.subject.within(verdict.erased).also_in(values)
        subject = subject.also_as(keyless_rows(survey, origins, path / SPINE))
        if subject.columns or is_stale:
            done = erase_from_training_set(path, subject, is_stale)
            how = "marked as erased" if is_stale else _NOTHING
            how = "rewritten, marked as erased" if done.files else how
            yield _place("training set", path.name, how, done, verdict)


def runs(survey: Survey) -> Iterator[Place]:
    """Files of training runs that have the entity's keys; one result for each project."""
    done = defaultdict[frozenset[str], list[Erased]](list)
    for folder, verdict in survey.scope.runs():
        _note_undecided(survey, folder, verdict)
        values = survey.scope.model_key_values(survey.scope.inventory.run_of(folder.name)[0])
        subject = survey.scope.subject.within(verdict.erased).also_in(values)
        origins = survey.scope.copies.of_run(folder).origins
        for path in sorted(folder.rglob("*.parquet")) if subject.columns or origins else ():
            in_file = subject.also_as(
                keyless_rows(survey, origins, path) if path.name == SERVED else ()
            )
            done[verdict.projects].append(erase_from_parquet(path, in_file))
    for projects, files in done.items():
        total = Erased(*(sum(getattr(one, n) for one in files) for n in Erased.__slots__))
        how = "rewritten where rows have the key's columns" if total.files else _NOTHING
        yield _place("training runs", "data", how, total, Verdict(projects))


def steps(survey: Survey) -> Iterator[Place]:
    """Cached outputs of training steps: removes all that are not known to be unrelated."""
    folders = [folder for folder, is_unrelated in survey.scope.step_outputs() if not is_unrelated]
    for folder in folders:
        shutil.rmtree(folder)
    if folders:
        how = "removed; the next run makes them"
        yield Place("training steps", "cached outputs", how, len(folders), 0)


def statistics(survey: Survey) -> Iterator[Place]:
    """Statistics over the entity's rows, since extreme and frequent values may be its own."""
    folder = survey.platform.home.statistics
    files = sorted(path for path in folder.glob("*") if survey.scope.counts_entity(path))
    for path in files:
        path.unlink()
    if files:
        yield Place("statistics", "of feature views", "removed; compute them again", len(files), 0)


def _cells(survey: Survey, kind: str, store: OnlineStore, views: Sequence[str]) -> Iterator[Place]:
    for view in views:
        verdict, keys = survey.scope.view(view), survey.keys(view)
        holders = survey.holders(view)
        if holders or (verdict.erased and keys):
            removed = store.erase(view, keys)
            how = "cells removed from every version" if removed else _NOTHING
            how = _WITH_OTHERS if holders else how
            yield Place(kind, view, how, 1, removed, projects=_owners(verdict))
        elif verdict.undecided:
            cells = store.read([(view, key) for key in keys], survey.platform.clock.now())
            if any(each.tail is not None or any(each.heads) for each in cells):
                survey.undecided.add(view)


def _has_changed(source: Source, survey: Survey) -> bool:
    joined = (one.view.source for one in source.joined_views)
    return source.table in survey.changed or any(_has_changed(each, survey) for each in joined)


def _note_undecided(survey: Survey, folder: Path, verdict: Verdict) -> None:
    subject = survey.scope.subject.within(verdict.undecided)
    if verdict.undecided and any(has_rows_of(path, subject) for path in folder.rglob("*.parquet")):
        survey.undecided.add(folder.name)


def _table(
    lake: Lake, name: str, columns: Sequence[str], matches: Matcher, verdict: Verdict
) -> Place:
    done = lake.erase(name, columns, matches)
    how = "rewritten in every snapshot, old files removed" if done.rows or done.files else _NOTHING
    return _place("lake table", name, how, done, verdict)


def _place(kind: str, name: str, how: str, done: Erased, verdict: Verdict) -> Place:
    return Place(kind, name, how, done.looked, done.rows, done.bytes, _owners(verdict))


def _owners(verdict: Verdict) -> tuple[str, ...]:
    return tuple(sorted(verdict.projects - {""}))


def _stored(subject: Subject, events: list[SubjectEvents]) -> Matcher:
    """Matches rows of the entity by their columns, or by their position in the log."""

    def matches(rows: pa.Table) -> Any:
        matching = subject.rows_of(rows)
        if VALUE in rows.column_names:
            matching = pc.or_(matching, in_stored_messages(subject, rows))
        for one in events:
            for partition, offsets in one.offsets.items():
                here = pc.equal(rows.column(PARTITION), partition)
                among = pc.is_in(rows.column(OFFSET), pa.array(sorted(offsets), pa.int64()))
                matching = pc.or_(matching, pc.fill_null(pc.and_(here, among), False))
        return matching

    return matches


def _logged(survey: Survey, table: str, in_features: Subject) -> Matcher:
    """Matches predictions about the entity in any role, and those with its key in a feature."""
    scope = survey.scope
    hint = orjson.dumps(scope.subject.values[0]).decode().strip('"')

    def is_about(row: Mapping[str, Any]) -> bool:
        values = orjson.loads(row["request"] or "{}") | orjson.loads(row["entities"] or "{}")
        verdict = scope.prediction(table, row["family"], row["version"], row["service"])
        if scope.subject.within(verdict.erased).is_in(values):
            return True
        if scope.subject.within(verdict.undecided).is_in(values):
            survey.undecided.add(table)
        return False

    def matches(rows: pa.Table) -> Any:
        texts = [rows.column("entities"), rows.column("request")]
        near = pc.or_(*(pc.fill_null(pc.match_substring(text, hint), False) for text in texts))
        answers = map(is_about, rows.filter(near).to_pylist())
        about = pa.array([is_near and next(answers) for is_near in near.to_pylist()], pa.bool_())
        return pc.or_(about, in_features.rows_of(rows))

    return matches


def checkpoint_of(
    events: SubjectEvents,
    partition: int,
    path: Path,
    snapshots: Snapshots,
    keys: KeysOf,
    ids: frozenset[bytes],
    joined_ids: KeysOf | None = None,
) -> tuple[int, int]:
    """Removes the subject from a partition's checkpoint and snapshots; returns both cell counts.

    ``ids`` are those of its events in all streams: some are there because rows are joined.
    ``joined_ids`` narrows them to those of the stream that a space is about.
    """
    offsets, first = events.offsets.get(partition, frozenset()), events.first.get(partition, 0)

    def unwanted(space: str, key: bytes, value: bytes) -> bool:
        if space == IDS:
            return key in events.ids and int.from_bytes(value, "big") in offsets
        if space == QUARANTINE:
            # An event that the log no longer has may be the subject's, and is never read again.
            offset = int.from_bytes(key, "big")
            return offset in offsets or offset < first
        if has_ids(space):
            return key in (ids if joined_ids is None else joined_ids(space))
        return key in keys(space)

    traces = [*keys(""), *ids]
    return erase_cells(path, unwanted, traces), snapshots.erase(unwanted, traces)
