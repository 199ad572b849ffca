"""Measures how current the online views are, and publishes that for their readers."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq

from tondo.app.catalog.kept_views import frozen_reason, superseded_views
from tondo.app.catalog.view_versions import version_grid
from tondo.app.errors import TondoError
from tondo.app.installation.compose import Platform
from tondo.app.installation.freshness_file import edit_freshness
from tondo.app.installation.home import Home
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.online import OnlineStores
from tondo.features.algebra.cells import NEVER
from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.queries import Ints
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.grid import Grid
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.derived.side_tables import locate_views
from tondo.features.durations import FOREVER, MINUTE
from tondo.features.offline.external.table import short_digest
from tondo.features.offline.freshness import copy_caught_up_at, has_changed_before
from tondo.features.offline.lake import Lake, with_manifest_cache
from tondo.features.offline.silences import extend_event_times, usual_silence
from tondo.features.offline.training_set import load_training_set
from tondo.features.online.freshness import LOAD_DELAY, ViewFreshness
from tondo.features.online.scanning import probe, watermark
from tondo.features.online.view_ids import view_id
from tondo.features.system.files import atomic_write, unique_temp_path
from tondo.training.gallery import ModelVersion

_STREAM_TIMEOUT = MINUTE
"""After this long without progress a stream is behind. Quiet ones report every 10–20 s."""


def input_sources(view: FeatureView) -> list[Source]:
    """Returns the sources whose rows reach a view, also through joins and derived tables."""
    return [
        s for each in with_joined_sources([view.source]) for s in (each, *upstream_sources(each))
    ]


def publish_freshness(
    platform: Platform,
    is_wanted: Callable[[FeatureView], bool],
    *,
    around: str | None = None,
    running_since: int = FOREVER,
) -> None:
    """Measures the wanted views. One whose store or table is out of reach keeps its last record.

    ``around`` is the name of the wanted view, or of a source that all of them read.
    The streams have had workers ``running_since`` then. Without any, no stream can be behind.
    """
    if not platform.has_online_store:
        return
    definitions, lake = platform.active_definitions(around), with_manifest_cache(platform.lake())
    library, readers = definitions.library, defaultdict[str, list[ModelVersion]](list)
    for version in definitions.models:
        for fingerprint in version.lineage.features.values():
            readers[fingerprint].append(version)
    applied = {view_id(view): view for view in library.views() if not view.source.is_open}
    retained = {view_id(view): view for view in definitions.retained_views()}
    trained = superseded_views(library, definitions.models, platform.artifacts().path)
    records, copies = {}, dict[str, ViewFreshness]()
    for name, view in ({view_id(view): view for view in trained} | retained | applied).items():
        is_frozen = name not in applied and (name not in retained or frozen_reason(view, library))
        with suppress(TondoError, ModuleNotFoundError):
            if is_wanted(view) and (
                record := measure_view(
                    platform,
                    lake,
                    view,
                    readers[view.fingerprint],
                    is_frozen=bool(is_frozen),
                    running_since=running_since,
                )
            ):
                records[name] = view, record
                for grid in filter(None, {*map(version_grid, readers[view.fingerprint])}):
                    copies |= measure_grid_copy(platform, lake, view, grid)
    with edit_freshness(platform.home) as published:
        published |= copies
        for name, (view, record) in records.items():
            published[name] = with_loaded_files(view, record, published.get(name))


def publish_view(platform: Platform, view: FeatureView) -> None:
    """Measures a view and its grid copies, after one of them was loaded."""
    publish_freshness(platform, lambda each: view_id(each) == view_id(view), around=view.name)


def publish_load(platform: Platform, source: Source, *, bypassed_stream: bool = False) -> None:
    """Measures the views that a source's new rows reach. A stream's heads lack rows from files."""
    publish_freshness(
        platform,
        lambda view: (
            view.source.at is None and source.name in (s.name for s in input_sources(view))
        ),
        around=source.name,
    )
    if bypassed_stream and platform.has_online_store:
        names = {*map(view_id, platform.active_definitions(source.name).views_for_source(source))}
        with edit_freshness(platform.home) as views:
            for name in (n for n in names & views.keys() if views[n].cause == "stream"):
                views[name] = replace(views[name], behind_since=platform.clock.now(), cause="rows")


def with_loaded_files(
    view: FeatureView, record: ViewFreshness, old: ViewFreshness | None
) -> ViewFreshness:
    """Keeps what ``publish_load`` noted for a streamed view, until that is materialized."""
    if (
        view.source.stream
        and old
        and old.behind_since
        and (old.cut, old.cause) == (record.cut, "rows")
    ):
        return replace(record, behind_since=old.behind_since, cause="rows")
    return record


def measure_view(
    platform: OnlineStores,
    lake: Lake,
    view: FeatureView,
    readers: Collection[ModelVersion],
    *,
    is_frozen: bool = False,
    running_since: int = FOREVER,
) -> ViewFreshness | None:
    """Returns how current a view is for these model versions, or None if it is not online."""
    cells, now = probe(platform.online(), view_id(view)), platform.clock.now()
    if (online := cells.version) is None:
        return None
    if is_frozen:
        return ViewFreshness(online.cut, online.cut, "frozen")
    (view,) = locate_views(lake, [view])
    record = replace(measure_source(platform, lake, view.source, readers), cut=online.cut)
    if not online.partitions:
        time = copy_caught_up_at(lake, view.source, online.snapshot, online.cut, FOREVER)
        if time < FOREVER and has_changed_before(lake, view, online.snapshot, online.cut):
            time = NEVER  # a late row matters even to a reader that looks back, as on a grid
        return replace(record, behind_since=time if time < FOREVER else None)
    newest = max(
        filter(None, [record.newest, *(head.newest for head in cells.positions)]), default=now
    )
    time = watermark(online, cells.positions)
    is_stalled = now - max(time, running_since) > _STREAM_TIMEOUT
    return replace(
        record,
        behind_since=time if is_stalled else None,
        cause="stream",
        newest=newest if now - newest > LOAD_DELAY else None,  # or each event would change it
    )


def measure_grid_copy(
    platform: OnlineStores, lake: Lake, view: FeatureView, grid: Grid
) -> dict[str, ViewFreshness]:
    """Returns the record of a view's copy for a grid by its id, if there is one.

    A late row counts from its own time, because a grid time stays in use after it has passed.
    """
    if (copy := probe(platform.online(), view_id(view, grid)).version) is None:
        return {}
    (view,) = locate_views(lake, [view])
    if has_changed_before(lake, view, copy.snapshot, copy.cut):
        time = NEVER
    elif view.source.stream:  # its newest events are not in the lake yet
        time = copy.cut
    else:
        time = copy_caught_up_at(lake, view.source, copy.snapshot, copy.cut, FOREVER)
    return {copy.view: ViewFreshness(copy.cut, time if time < FOREVER else None)}


def measure_source(
    platform: Installation, lake: Lake, source: Source, readers: Collection[ModelVersion]
) -> ViewFreshness:
    """Returns the record of a view that has all rows of a source."""
    if source.has_facts or not len(times := _event_times(platform, lake, source)):
        return ViewFreshness(FOREVER)
    silence, trained_silences = usual_silence(times), {}
    for version in readers:
        with suppress(TondoError, OSError):  # an imported version has no training set
            period = _training_period(platform.home.training_sets / version.lineage.training_set)
            trained_silences[version.digest] = usual_silence(times, period)
    limits = {each.digest: _forecast_limit(platform, lake, source, each) for each in readers}
    return ViewFreshness(
        FOREVER,
        newest=int(times[-1]),
        silence=silence,
        trained_silences=trained_silences,
        forecast_limits={digest: limit for digest, limit in limits.items() if limit is not None},
    )


def _forecast_limit(
    platform: Installation, lake: Lake, source: Source, version: ModelVersion
) -> int | None:
    """Returns until when a forecast of the source's rows lacks no more periods than in training.

    Periods are whole, so unlike a silence this needs no margin. Planned rows do not count.
    """
    forecast, grid = version.inputs.get("forecast"), version_grid(version)
    if not (forecast and grid and forecast["table"] == source.table):
        return None
    if not len(times := _event_times(platform, lake, source, forecast["labels"])):
        return None
    return grid.following(int(times[-1]) + 1, forecast["idle_steps"] + 1)[-1]


def forget_event_times(home: Home, source: Source) -> None:
    """Makes the next measurement read all rows, which may have been replaced or filled in."""
    path = _event_times_path(home, source)
    for each in path.parent.glob(f"{path.name}*"):
        each.unlink(missing_ok=True)


def _event_times(
    platform: Installation, lake: Lake, source: Source, required: Sequence[str] = ()
) -> Ints:
    path, old_times = _event_times_path(platform.home, source), np.zeros(0, np.int64)
    if required:
        path = path.with_name(f"{path.name}-{short_digest([*required])}")
    with suppress(OSError, ValueError):
        old_times = np.frombuffer(path.read_bytes(), np.int64)
    times = extend_event_times(lake, source, old_times, platform.clock.now(), required)
    if not np.array_equal(times, old_times):
        path.parent.mkdir(parents=True, exist_ok=True)
        with atomic_write(path, unique_temp_path(path)) as temp_path:
            temp_path.write_bytes(times.tobytes())
    return times


def _event_times_path(home: Home, source: Source) -> Path:
    name = short_digest([source.table, str(source.at), source.available_at])
    return home.run / "event-times" / name


@lru_cache(16_384)
def _training_period(folder: Path) -> tuple[int, int] | None:
    """Returns the times of a training set's first and last rows."""
    rows = load_training_set(folder)
    first, last = rows.created_at, NEVER
    with pq.ParquetFile(rows.spine) as file:
        for batch in file.iter_batches(columns=[rows.time_column]):
            times = to_micros_array(batch.column(0).drop_null())
            first, last = int(times.min(initial=first)), int(times.max(initial=last))
    return (first, min(last, rows.created_at)) if first <= last else None
