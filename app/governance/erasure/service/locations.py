"""The erasure steps, one per type of storage.

Every step is idempotent: a second call removes 0 rows.
"""

from __future__ import annotations

import shutil
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from typing import Any

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.catalog.key_lineage import KeyVerdict
from tondo.app.cluster.backup import StandbyReplicator, is_standby_enabled
from tondo.app.data.streams import checkpoint_folder
from tondo.app.errors import Conflict
from tondo.app.governance.erasure.service import feature_values, summaries
from tondo.app.governance.erasure.service.found_rows import SubjectEvents
from tondo.app.governance.erasure.service.keyless_rows import keyless_rows
from tondo.app.governance.erasure.service.raw_messages import match_dead_letters
from tondo.app.governance.erasure.service.run_files import erase_from_run
from tondo.app.governance.erasure.service.runtime import LOCK_TIMEOUT_S, ErasureRuntime, retry
from tondo.app.governance.erasure.service.scope import ErasureScope, entity_views
from tondo.app.governance.erasure.service.stale_views import dropped_versions_with_keys
from tondo.app.governance.erasure.service.survey import Survey, longer_keys
from tondo.app.installation.erasable_folders import delete_erasable_folders
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.models.runs import is_run_active, remove_backtest_leftovers
from tondo.features.definitions.sources import Source
from tondo.features.definitions.subject import Subject
from tondo.features.definitions.views import joined_views
from tondo.features.erasures.pattern_search import PatternSet
from tondo.features.offline.ingest import ERASED_AT_KEY
from tondo.features.offline.lake import (
    OFFSET_COLUMN,
    PARTITION_COLUMN,
    EraseResult,
    Lake,
    RowMatcher,
)
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.training_set import SPINE_FILE, contains_entity, erase_from_training_set
from tondo.features.online.change_list import CHANGE_LIST_KEYS
from tondo.features.online.provenance import Version
from tondo.features.online.store import OnlineStore
from tondo.features.stream.checkpoint import erase_cells
from tondo.features.stream.checkpoint_metadata import QUARANTINE_SPACE
from tondo.features.stream.ids import IDS_SPACE as IDS
from tondo.features.stream.joins import is_id_space, space_belongs_to_head
from tondo.features.stream.latest_events import owning_key
from tondo.features.stream.message_letters import BINARY_COLUMNS, VALUE_COLUMN
from tondo.features.stream.snapshots import CheckpointSnapshots, is_snapshot_file
from tondo.features.stream.tail_ids import remove_id_indexes
from tondo.features.system.scratch_folder import remove_abandoned_folders
from tondo.serving.prediction_logs.buffer import LOG_PREFIX
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.spool import SpoolCommitter, is_abandoned

KeyLookup = Callable[[str], frozenset[bytes]]
_PREDICTION_COLUMNS = ("family", "version", "service", "entities", "request")
_MAX_CHECKPOINT_PATTERNS = 32
_NOTHING_REMOVED = "nothing to remove"
_OTHER_CELLS_REMOVED = "cells of others removed, which had the key as a value"


@dataclass(frozen=True, slots=True)
class LocationResult:
    """The result of cleaning one storage location.

    ``looked`` counts the files (or similar units) searched, ``rows`` counts the rows removed, and
    ``bytes`` is the size of the replaced files. ``projects`` is empty if the platform owns the
    location.
    """

    kind: str
    name: str
    how: str
    looked: int
    rows: int
    bytes: int = 0
    projects: tuple[str, ...] = ()


def spool(survey: Survey) -> Iterator[LocationResult]:
    """Commits spooled predictions to the lake so that a later step can erase them."""
    folder, runtime = survey.platform.home.spool, survey.scope.runtime
    runtime.commit_predictions()
    if not folder.exists():
        return
    if not survey.scope.owns_lake:
        yield _discard_spool(survey)
    elif not runtime.is_live:
        SpoolCommitter(folder, LakePredictions(survey.platform.lake())).commit()
    # On a stopped platform, all remaining files are incomplete.
    partial_files = [
        path
        for path in folder.glob("*/*")
        if survey.scope.should_search_log(path.parent.name)
        and (not runtime.is_live or is_abandoned(path, survey.platform.clock.now()))
    ]
    for path in partial_files:
        path.unlink()
    yield LocationResult(
        "spool", "predictions", "committed to the lake and erased there", len(partial_files), 0
    )


def erase_from_prediction_logs(survey: Survey) -> Iterator[LocationResult]:
    """Erases the requests about the entity from all snapshots of the prediction logs."""
    scope = survey.scope
    if scope.owns_lake and survey.platform.has_lake:
        for name, columns, matcher in _prediction_logs(survey, survey.platform.lake()):
            yield _erase_from_table(scope, name, columns, matcher, scope.log(name))


def _discard_spool(survey: Survey) -> LocationResult:
    """Empties a backup's spool, and counts the entity's rows. The original has committed them."""
    lake = MemoryLake()
    committed = SpoolCommitter(survey.platform.home.spool, LakePredictions(lake)).commit()
    rows = sum(lake.erase(*log).rows for log in _prediction_logs(survey, lake))
    return LocationResult("spool", "committed predictions", "removed", committed.total, rows)


def _prediction_logs(survey: Survey, lake: Lake) -> Iterator[tuple[str, list[str], RowMatcher]]:
    """Yields each log in scope, with the columns to read and the matcher for the entity's rows."""
    scope = survey.scope
    for name in lake.tables():
        if name.startswith(LOG_PREFIX) and scope.should_search_log(name):
            subject = scope.subject.with_key_columns(()).with_feature_columns(
                scope.log_key_values(name)
            )
            columns = [*_PREDICTION_COLUMNS, *subject.required_columns(lake.describe(name).schema)]
            yield name, columns, _prediction_matcher(survey, name, subject)


def erase_from_tables(survey: Survey) -> Iterator[LocationResult]:
    """Erases the entity from all snapshots of lake tables and dead letters."""
    if not (survey.platform.has_lake and survey.scope.owns_lake):
        return
    lake, scope = survey.platform.lake(), survey.scope
    for name in (name for name in lake.tables() if not name.startswith(LOG_PREFIX)):
        schema, verdict = lake.describe(name).schema, scope.lineage.table(name)
        subject = scope.subject.with_key_columns(verdict.erased)
        columns = list(dict.fromkeys(c for key in subject.keys_by_columns(schema) for c in key))
        events = [each for each in survey.events if name in each.tables and each.rows]
        other_keys = frozenset[str]()
        if subject.columns and VALUE_COLUMN in schema.names:
            columns += BINARY_COLUMNS
            if any(snapshot.rows for snapshot in lake.history(name).snapshots):
                other_keys = longer_keys(scope)
        if columns or events:
            columns += [PARTITION_COLUMN, OFFSET_COLUMN] if events else []
            erase_result = _erase_from_table(
                scope, name, columns, _row_matcher(subject, events, other_keys), verdict
            )
            if erase_result.rows:
                mark_erased(survey.platform, name)
            yield erase_result


def mark_erased(platform: OfflineStores, table: str) -> None:
    """Records that the features served so far can no longer be recomputed from a table."""
    lake, summary = platform.lake(), {ERASED_AT_KEY: str(platform.clock.now())}
    lake.append(table, lake.describe(table).schema.empty_table(), summary=summary)


def erase_from_online_store(survey: Survey) -> Iterator[LocationResult]:
    """Erases the entity from every version of the online views."""
    if (store := survey.scope.online_store()) is not None:
        yield from _erase_cells(survey, "online", store, entity_views(store))


def erase_from_outage_snapshots(survey: Survey) -> Iterator[LocationResult]:
    """Cleans the outage snapshots, or deletes them if the installation no longer uses any."""
    folder = survey.platform.home.outage
    if not folder.exists():
        return
    if (store := survey.platform.outage_store()) is not None:
        yield from _erase_cells(survey, "outage snapshot", store, store.views())
    else:
        shutil.rmtree(folder)
        description = "removed, because the embedded online store needs none"
        yield LocationResult("outage snapshot", "of feature views", description, 1, 0)
    if not survey.scope.is_backup:
        survey.platform.upload_outage_snapshots()


def remove_exchange_files(survey: Survey) -> Iterator[LocationResult]:
    """Removes the files that tasks exchange, and the copies that killed tasks left on nodes.

    Active runs keep theirs, since an erasure is incomplete until those that it affects have ended.
    """
    if survey.platform.settings.storage.url and not survey.scope.is_backup:
        runs = survey.platform.home.training
        survey.platform.clear_exchange(keep_run=lambda run_id: is_run_active(runs / run_id))
        remove_abandoned_folders()
        survey.scope.runtime.run_on_other_nodes(remove_abandoned_folders)
        yield LocationResult("exchange", "between nodes", "removed", 1, 0)


def refresh_standby(survey: Survey) -> Iterator[LocationResult]:
    """Refreshes the standby copy in shared storage from the cleaned home."""
    # While the platform is running, only the control actor may write the copy.
    may_write = not (survey.scope.is_backup or survey.scope.runtime.is_live)
    if is_standby_enabled(survey.platform.settings) and may_write:
        StandbyReplicator(survey.platform).update()
        yield LocationResult("copy", "of the home, on the storage", "recreated", 1, 0)


def clear_shared_cache(survey: Survey) -> Iterator[LocationResult]:
    """Clears the replicas' shared cache, since its keys do not identify the entity."""
    survey.scope.runtime.clear_caches()  # first, because they fill the shared cache
    cache = survey.platform.shared_cache()
    if cache is not None and not survey.scope.is_backup:
        yield LocationResult("cache", "shared by replicas", "emptied", cache.clear(), 0)


def erase_from_checkpoints(survey: Survey) -> Iterator[LocationResult]:
    """Removes the entity's state and event IDs from stream checkpoints and snapshots."""
    scope, settings = survey.scope, survey.platform.settings
    dropped_versions = dropped_versions_with_keys(scope)
    folder, home = checkpoint_folder(survey.platform), survey.platform.home
    has_snapshots = not (scope.is_backup and settings.storage.url)
    yield from _erase_from_folder(survey, folder, dropped_versions, has_snapshots)
    if folder != home.stream:  # written by commands while the platform was stopped
        yield from _erase_from_folder(survey, home.stream, dropped_versions)
    _discard_cached_snapshots(survey)
    if settings.stream.checkpoint_dir or settings.storage.url:
        portable_survey = replace(survey, scope=replace(scope, runtime=ErasureRuntime()))
        action = partial(_erase_from_node, portable_survey, dropped_versions)
        for results in scope.runtime.run_on_other_nodes(action):
            yield from results


def _discard_cached_snapshots(survey: Survey) -> None:
    """A node's cache of the object storage may have snapshots that were replaced long ago."""
    from tondo.training.stored import LocalCopyCache

    if survey.events:
        LocalCopyCache(survey.platform.home.copies, 0).discard(is_snapshot_file)


def _erase_from_node(survey: Survey, dropped_versions: Sequence[Version]) -> list[LocationResult]:
    _discard_cached_snapshots(survey)
    folder = checkpoint_folder(survey.platform)
    if folder == survey.platform.home.stream:  # the node has no checkpoints of its own
        return []
    return list(_erase_from_folder(survey, folder, dropped_versions))


def _erase_from_folder(
    survey: Survey, folder: Path, dropped_versions: Sequence[Version], has_snapshots: bool = False
) -> Iterator[LocationResult]:
    event_ids = frozenset().union(*(events.ids for events in survey.events))

    def get_keys(key_space: str) -> frozenset[bytes]:
        return survey.keys(key_space.partition("/")[0])

    def get_joined_ids(key_space: str) -> frozenset[bytes]:
        """Returns the event IDs for a key space's streams. IDs are unique only per stream."""
        views = survey.scope.inventory.view_versions(key_space.partition("/")[0])
        streams = {view.item.source.stream for view in views}
        events = (each for each in survey.events if not views or each.source.stream in streams)
        return frozenset().union(*(each.ids for each in events))

    for source, verdict in survey.scope.streams():
        if verdict.erased:  # also if the entity's events are only in the lake
            remove_id_indexes(folder, source.table)
    for events in survey.events:
        owners = _owning_projects(survey.scope.lineage.table(events.source.table))
        for partition in range(events.source.partitions):
            stream, name = str(events.source.stream), f"{events.source.stream}/{partition}"
            snapshots = survey.platform.snapshots(stream, partition) if has_snapshots else None
            path = folder / stream / str(partition)
            cells, copies = erase_from_checkpoint(
                events,
                partition,
                path,
                snapshots,
                get_keys,
                event_ids,
                cache(get_joined_ids),
                dropped_versions,
            )
            description = "rewritten without the entity's state and event IDs"
            yield LocationResult("checkpoint", name, description, 1, cells, projects=owners)
            if has_snapshots:
                description = "rewritten without the entity's data"
                yield LocationResult("snapshots", name, description, 1, copies, projects=owners)


def erase_from_event_logs(survey: Survey) -> Iterator[LocationResult]:
    """Overwrites the entity's events in the event logs, preserving offsets. Must run last."""
    if not survey.scope.owns_log:
        return  # the server's log belongs to the original, which may be appending to it
    for events in survey.events:
        stream, partitions = str(events.source.stream), events.source.partitions
        rows = survey.scope.runtime.erase_events(survey.platform, events.source, events.offsets)
        owners = _owning_projects(survey.scope.lineage.table(events.source.table))
        description = "events blanked, offsets preserved" if rows else _NOTHING_REMOVED
        yield LocationResult("event log", stream, description, partitions, rows, projects=owners)


def describe_retained_data(scope: ErasureScope) -> list[str]:
    """Describes erased data that servers retain temporarily, and when it expires."""
    platform = scope.platform
    messages = list(platform.online().remains())
    settings = platform.settings
    if settings.storage.url:
        messages.append("old versions of objects, if the bucket keeps any: until they expire")
    if scope.runtime.is_live:
        if is_standby_enabled(settings):
            messages.append("the standby copy of the home: replaced within a minute")
    elif folder := settings.stream.checkpoint_dir or (settings.storage.url and platform.home.run):
        status = "no longer used; removed the next time a worker starts on that node"
        messages.append(f"checkpoints in {folder} on other nodes: {status}")
    if settings.storage.url and not scope.runtime.is_live and platform.home.indexes.exists():
        messages.append("item indexes on other nodes: removed when a replica starts on that node")
    if versions := summaries.versions_with_segments(scope):
        messages.append(f"metrics of {', '.join(versions)} for the entity's segment: kept for good")
    if any(platform.home.work.glob("*/*/*")):
        messages.append(f"uploads and results in {platform.home.work}: removed after one day")
    for source, verdict in scope.streams():
        if verdict.erased:
            with suppress(Conflict):  # the survey reports a log that cannot be opened
                log: Any = platform.event_log(str(source.stream), source.partitions)
                with closing(log):
                    messages += log.remains()
    return list(dict.fromkeys(messages))


def stale_joined_versions(survey: Survey, recorded: Collection[str]) -> dict[str, str]:
    """Maps each online version in which a join may have stored the key to a warning.

    The rows that reveal such a version are erased by the first attempt, so ``recorded`` lists the
    versions that earlier attempts found.
    """
    scope, warnings = survey.scope, {}
    if (store := scope.online_store()) is None:
        return {}
    for view_id in entity_views(store):
        for view in (each.item for each in scope.inventory.view_versions(view_id)[-1:]):
            columns = (
                feature_values.cell_key_columns(scope.lineage, view) & view.source.joined.keys()
            )
            if not columns:
                continue
            # A killed first materialization leaves cells but no published version.
            numbers = [version.number for version in store.versions(view_id)]
            for name in (f"{view_id}/{number}" for number in numbers or [1]):
                if name in recorded or _has_changed(view.source, survey):
                    warnings[name] = (
                        f"online view {view.name} may contain the key in column {min(columns)}: "
                        "materialize the view, then erase again"
                    )
    return warnings


def erase_from_training_sets(survey: Survey) -> Iterator[LocationResult]:
    """Cleans training sets, and marks those that lost rows or source events as erased."""
    delete_erasable_folders(survey.platform.home)
    scope = survey.scope
    for path, plan, verdict in scope.training_sets():
        _record_undecided(survey, path, verdict)
        other_views = (
            part.view
            for part in plan.views
            if plan.keys_of(part.role) or not scope.lineage.view_key_columns(part.view)
        )
        is_stale = any(_has_changed(view.source, survey) for view in other_views)
        origins = scope.copy_tracer.trace_training_set(path).origins
        is_stale |= any(origin.table in survey.changed and not verdict.erased for origin in origins)
        values = feature_values.plan_key_features(scope.lineage, plan)
        subject = scope.subject.with_key_columns(verdict.erased).with_feature_columns(values)
        subject = subject.with_known_rows(keyless_rows(survey, origins, path / SPINE_FILE))
        if subject.columns or is_stale:
            erase_result = erase_from_training_set(path, subject, is_stale)
            description = "marked as erased" if is_stale else _NOTHING_REMOVED
            description = "rewritten, marked as erased" if erase_result.files else description
            yield _to_result("training set", path.name, description, erase_result, verdict)


def erase_from_runs(survey: Survey) -> Iterator[LocationResult]:
    """Erases the entity from training run files, yielding one result per project."""
    results_by_project = defaultdict[frozenset[str], list[EraseResult]](list)
    home = survey.platform.home
    remove_backtest_leftovers(home.training)
    remove_abandoned_folders(home.reports, ".")  # the rows of batch predictions that were killed
    for folder, verdict in survey.scope.runs():
        _record_undecided(survey, folder, verdict)
        for result in erase_from_run(survey, folder, verdict):
            results_by_project[verdict.projects].append(result)
    for projects, file_results in results_by_project.items():
        total = EraseResult(
            *(sum(getattr(file, n) for file in file_results) for n in EraseResult.__slots__)
        )
        description = "rewritten without the matching rows" if total.files else _NOTHING_REMOVED
        yield _to_result("training runs", "data", description, total, KeyVerdict(projects))


def remove_step_outputs(survey: Survey) -> Iterator[LocationResult]:
    """Removes cached training step outputs unless they are known to be unrelated."""
    folders = [folder for folder, is_unrelated in survey.scope.step_outputs() if not is_unrelated]
    for folder in folders:
        shutil.rmtree(folder)
    if folders:
        description = "removed; will be recreated by the next run"
        yield LocationResult("training steps", "cached outputs", description, len(folders), 0)


def clean_summaries(survey: Survey) -> Iterator[LocationResult]:
    """Removes the entity's values from statistics, monitors' histories and recent findings.

    A later pass that finds the tables clean computes the statistics again.
    """
    scope = survey.scope
    if survey.is_first_pass or survey.changed:
        for view in summaries.clear_statistics(scope):
            description = "values removed, and recomputed if the view is still defined"
            owners = _owning_projects(scope.view(view))
            yield LocationResult("statistics", view, description, 1, 0, projects=owners)
    else:
        summaries.recompute_statistics(scope)
    for monitor in summaries.clean_histories(scope):
        owners = tuple(sorted({each.project for each in scope.inventory.monitors.get(monitor, ())}))
        description = "rewritten without the entity's segments"
        yield LocationResult("monitor history", monitor, description, 1, 0, projects=owners)
    shutil.rmtree(survey.platform.home.finding_texts, ignore_errors=True)


def _erase_cells(
    survey: Survey, kind: str, store: OnlineStore, views: Sequence[str]
) -> Iterator[LocationResult]:
    for view in views:
        verdict, keys = survey.scope.view(view), survey.keys(view)
        referencing_keys = survey.referencing_keys(view)
        if referencing_keys or (verdict.erased and keys):
            if removed_count := store.erase(view, keys):
                store.erase(view, CHANGE_LIST_KEYS)  # a bucket could confirm a guessed key
            description = "cells removed from every version" if removed_count else _NOTHING_REMOVED
            description = _OTHER_CELLS_REMOVED if referencing_keys else description
            yield LocationResult(
                kind, view, description, 1, removed_count, projects=_owning_projects(verdict)
            )
        elif verdict.undecided:
            cells = store.read([(view, key) for key in keys], survey.platform.clock.now())
            if any(cell.tail is not None or any(cell.heads) for cell in cells):
                survey.undecided.add(view)


def _has_changed(source: Source, survey: Survey) -> bool:
    joined_sources = (join.view.source for join in joined_views(source))
    return source.table in survey.changed or any(
        _has_changed(each, survey) for each in joined_sources
    )


def _record_undecided(survey: Survey, folder: Path, verdict: KeyVerdict) -> None:
    subject = survey.scope.subject.with_key_columns(verdict.undecided)
    if verdict.undecided and any(
        contains_entity(path, subject) for path in folder.rglob("*.parquet")
    ):
        survey.undecided.add(folder.name)


def _erase_from_table(
    scope: ErasureScope, name: str, columns: Sequence[str], matcher: RowMatcher, verdict: KeyVerdict
) -> LocationResult:
    erase = partial(scope.platform.lake().erase, name, columns, matcher)
    is_shared = scope.runtime.is_live or scope.shares_servers
    erase_result = retry(erase, Conflict, LOCK_TIMEOUT_S if is_shared else 0)
    description = (
        "rewritten in every snapshot, old files removed"
        if erase_result.rows or erase_result.files
        else _NOTHING_REMOVED
    )
    return _to_result("lake table", name, description, erase_result, verdict)


def _to_result(
    kind: str, name: str, description: str, erase_result: EraseResult, verdict: KeyVerdict
) -> LocationResult:
    return LocationResult(
        kind,
        name,
        description,
        erase_result.looked,
        erase_result.rows,
        erase_result.bytes,
        _owning_projects(verdict),
    )


def _owning_projects(verdict: KeyVerdict) -> tuple[str, ...]:
    return tuple(sorted(verdict.projects - {""}))


def _row_matcher(
    subject: Subject, events: list[SubjectEvents], other_keys: frozenset[str]
) -> RowMatcher:
    """Returns a matcher that selects the entity's rows by key or by event log offset."""
    offsets_by_partition = [
        (partition, pa.array(sorted(offsets), pa.int64()))
        for stream_events in events
        for partition, offsets in stream_events.offsets.items()
    ]

    def match_rows(rows: pa.Table) -> Any:
        mask = subject.row_mask(rows)
        if VALUE_COLUMN in rows.column_names:
            mask = pc.or_(mask, match_dead_letters(subject, rows, other_keys))
        for partition, offsets in offsets_by_partition:
            in_partition = pc.equal(rows.column(PARTITION_COLUMN), partition)
            at_offset = pc.is_in(rows.column(OFFSET_COLUMN), offsets)
            mask = pc.or_(mask, pc.fill_null(pc.and_(in_partition, at_offset), False))
        return mask

    return match_rows


def _prediction_matcher(survey: Survey, table: str, feature_subject: Subject) -> RowMatcher:
    """Returns a matcher for predictions whose request or features contain the entity's key."""
    scope = survey.scope
    patterns = PatternSet(orjson.dumps(key[0]).strip(b'"') or b'""' for key in scope.subject.keys)

    def mentions_subject(row: Mapping[str, Any]) -> bool:
        values = orjson.loads(row["request"] or "{}") | orjson.loads(row["entities"] or "{}")
        verdict = scope.prediction(table, row["family"], row["version"], row["service"])
        if scope.subject.with_key_columns(verdict.erased).is_in(values):
            return True
        if scope.subject.with_key_columns(verdict.undecided).is_in(values):
            survey.undecided.add(table)
        return False

    def match_rows(rows: pa.Table) -> Any:
        columns = [rows.column("entities"), rows.column("request")]
        candidates = pc.or_(*map(patterns.row_mask, columns))
        results = map(mentions_subject, rows.filter(candidates).to_pylist())
        mask = pa.array(
            [is_candidate and next(results) for is_candidate in candidates.to_pylist()], pa.bool_()
        )
        return pc.or_(mask, feature_subject.row_mask(rows))

    return match_rows


def erase_from_checkpoint(
    events: SubjectEvents,
    partition: int,
    path: Path,
    snapshots: CheckpointSnapshots | None,
    get_keys: KeyLookup,
    ids: frozenset[bytes],
    get_joined_ids: KeyLookup | None = None,
    dropped_versions: Sequence[Version] = (),
) -> tuple[int, int]:
    """Removes the subject from a partition's checkpoint and snapshots; returns both cell counts.

    ``ids`` are the subject's event IDs in all streams, since joins store other streams' IDs too.
    ``get_joined_ids`` narrows them to the stream that a key space belongs to. All states of
    ``dropped_versions`` are removed.
    """
    offsets, first_offset = (
        events.offsets.get(partition, frozenset()),
        events.first.get(partition, 0),
    )

    def should_erase(key_space: str, key: bytes, value: bytes) -> bool:
        if key_space == IDS:
            return key in events.ids and int.from_bytes(value, "big") in offsets
        if key_space == QUARANTINE_SPACE:
            # Expired events may belong to the subject and are never read again, so erase them too.
            offset = int.from_bytes(key, "big")
            return offset in offsets or offset < first_offset
        if any(space_belongs_to_head(key_space, version) for version in dropped_versions):
            return True
        if is_id_space(key_space):
            return key in (ids if get_joined_ids is None else get_joined_ids(key_space))
        return owning_key(key_space, key) in get_keys(key_space)

    search_patterns = [*get_keys(""), *ids]
    if len(search_patterns) > _MAX_CHECKPOINT_PATTERNS:
        search_patterns = [b""]  # always matches: replacing the file is cheaper than searching it
    cells = erase_cells(path, should_erase, search_patterns)
    return cells, 0 if snapshots is None else snapshots.erase(should_erase, search_patterns)
