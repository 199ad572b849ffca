"""Works out how current the features in an export are. Copying them does not make them fresher."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import asdict
from typing import Any

from tondo.app.catalog.kept_views import trained_plan
from tondo.app.data.features import (
    derived_table_warnings,
    load_grid_copy,
    measure_grid_copy,
    measure_view,
    needs_grid_copy,
    publish_view,
    read_online_records,
    view_lock,
    with_loaded_files,
)
from tondo.app.errors import TondoError
from tondo.app.installation.compose import Platform
from tondo.app.installation.freshness_file import read_freshness
from tondo.app.models.batch import (
    frozen_view_reason,
    frozen_view_warnings,
)
from tondo.app.times import format_time
from tondo.features.definitions.plan import ServicePlan
from tondo.features.derived.side_tables import locate_plan
from tondo.features.durations import DAY
from tondo.features.findings import Finding
from tondo.features.offline.freshness import caught_up_at, copy_caught_up_at
from tondo.features.online.freshness import ViewFreshness
from tondo.features.online.scanning import probe, watermark
from tondo.features.online.view_ids import view_id
from tondo.features.system.progress import ProgressCallback
from tondo.training.gallery import ModelVersion


def load_missing_grid_copies(
    platform: Platform, plan: ServicePlan, on_progress: ProgressCallback
) -> None:
    """Loads a forecast's grid copies, unless they are current."""
    store, grid = platform.online(), plan.grid
    for view in (each.view for each in locate_plan(platform.lake(), plan).views) if grid else ():
        with view_lock(platform.home, view.name, on_progress):
            if grid and (versions := store.versions(view_id(view))):
                record = read_online_records(platform.home, view.name).get(view_id(view))
                until = record.until if record else None
                if versions[0].partitions:
                    until = watermark(versions[0], store.head_positions(versions[0]))
                # An external table does not tell which of its rows have changed.
                if view.source.at or needs_grid_copy(platform, view, grid, until):
                    load_grid_copy(platform, view, grid, until, on_progress)
                    publish_view(platform, view)


def exported_freshness(platform: Platform, version: ModelVersion) -> dict[str, Any]:
    """Returns the JSON data from which a version's file tells when its values are stale."""
    plan, records = trained_plan(platform.artifacts().path(version.digest)), {}
    published = read_freshness(platform.home)
    for view in (each.view for each in plan.views):
        is_frozen, record = bool(frozen_view_reason(platform, view)), published.get(view_id(view))
        with suppress(TondoError):  # an external table may be out of reach
            if new := measure_view(platform, platform.lake(), view, [version], is_frozen=is_frozen):
                record = with_loaded_files(view, new, record)
        if record is not None:
            records[view_id(view)] = asdict(record)
    return records


def exported_grid_freshness(platform: Platform, version: ModelVersion) -> dict[str, Any]:
    """Like ``exported_freshness``, for the grid copies, which the export itself may load."""
    plan = trained_plan(platform.artifacts().path(version.digest))
    records = dict[str, ViewFreshness]()
    if plan.grid:
        for each in plan.views:
            with suppress(TondoError):
                records |= measure_grid_copy(platform, platform.lake(), each.view, plan.grid)
    return {name: asdict(record) for name, record in records.items()}


def features_current_at(
    platform: Platform, version: ModelVersion
) -> tuple[dict[str, int], list[Finding]]:
    """Returns until when (UTC µs) each online view of a version has all rows, and any warnings."""
    lake, now, times = platform.lake(), platform.clock.now(), dict[str, int]()
    plan = trained_plan(platform.artifacts().path(version.digest))
    views = [each.view for each in locate_plan(lake, plan).views]
    frozen = [*frozen_view_warnings(platform, version, plan)]
    warnings = [*frozen, *derived_table_warnings(platform, (v.source for v in views), {})]
    for view in views if plan.clock != "replay" else ():  # a replay chooses its own times
        cells = probe(platform.online(), view_id(view))
        if (online := cells.version) is None:
            continue
        time, table_time = watermark(online, cells.positions), now
        if not online.partitions:
            with suppress(TondoError):  # an external table may be out of reach
                limit = time if frozen else now
                time = copy_caught_up_at(lake, view.source, online.snapshot, online.cut, limit)
                table_time = caught_up_at(lake, view.source, now)
        record = read_online_records(platform.home, view.name).get(online.view)
        if plan.grid and not (frozen or online.partitions or (record and record.until)):
            time = table_time  # the export loads the grid's copy itself
        times[view.name] = time
        if frozen or time >= table_time:
            continue  # materializing would not help
        is_abandoned = record is not None and record.was_skipped
        if is_abandoned or now - time > min(plan.max_staleness or DAY, DAY):
            hint = f"`tondo features materialize {view.name}`, and export again."
            warnings.append(
                Finding(
                    "old-data",
                    f"view {view.name} is behind its source: it lacks the rows since "
                    f"{format_time(time)}",
                    f"Give {version.name} an alias, run {hint}" if is_abandoned else f"Run {hint}",
                    subject=view.name,
                )
            )
    return times, warnings
