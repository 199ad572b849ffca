"""Computes feature statistics from the lake and stores them in one file per view."""

from __future__ import annotations

from dataclasses import asdict
from typing import cast

import orjson

from tondo.app.catalog.namespaces import VIEW
from tondo.app.data.features.results.statistics import (
    ComputedStatistics,
    FeatureValueStatistics,
    LatestStatistics,
)
from tondo.app.data.features.service.derived_state import (
    derived_table_warnings,
)
from tondo.app.errors import DamagedData
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import write_json_atomically
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.times import format_time, parse_time
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.views import FeatureView
from tondo.features.findings.results import with_findings
from tondo.features.offline.statistics import (
    TimeBounds,
    ViewStatistics,
    view_statistics,
)
from tondo.features.system.progress import ProgressCallback

_VALUE_FIELDS = ("minimum", "maximum", "mean", "quantiles", "edges", "counts", "frequent", "items")
_CLEARED = "cleared"


def compute_view_statistics(
    platform: MetadataAndLake,
    library: Library,
    view: str,
    time_range: TimeBounds,
    rows: int,
    on_progress: ProgressCallback,
) -> ComputedStatistics:
    """Computes a view's statistics and overwrites any stored statistics.

    Raises NotFound if the view does not exist.
    """
    view = library.view(platform.resolve_name(VIEW, view)).name
    on_progress("joining sampled events", 0, 1)
    plan = resolve(library, f"{view}:*")
    stats = view_statistics(
        plan, platform.lake(), platform.clock.now(), between=time_range, rows=rows
    )
    data = _save(platform.home, stats)
    sources = [library.view(view).source]
    data = with_findings(
        data, derived_table_warnings(platform, sources, {stats.table: stats.snapshot})
    )
    on_progress("done", 1, 1)
    return data


def clear_values(home: Home, view: str) -> None:
    """Leaves only the counts in a view's stored statistics, until ``restore_values`` is called."""
    if (stats := load_statistics(home, view)) is not None:
        features = [{**each, **dict.fromkeys(_VALUE_FIELDS)} for each in stats["features"]]
        data = {**stats, "features": features, _CLEARED: True}
        write_json_atomically(home.statistics / f"{view}.json", data)


def restore_values(platform: OfflineStores, view: FeatureView) -> None:
    """Computes cleared statistics of this definition again, for the same period and sample size."""
    stats = load_statistics(platform.home, view.name)
    if stats is None or _CLEARED not in stats or stats["fingerprint"] != view.fingerprint:
        return
    start, until = stats["start"], stats["until"]
    if start is not None and until is not None:
        plan = resolve(Library.from_definitions([view]), f"{view.name}:*")
        period, at = (parse_time(start), parse_time(until) + 1), parse_time(stats["at"])
        restored = view_statistics(plan, platform.lake(), at, between=period, rows=stats["rows"])
        _save(platform.home, restored)


def _save(home: Home, stats: ViewStatistics) -> ComputedStatistics:
    data: ComputedStatistics = {
        "view": stats.view,
        "fingerprint": stats.fingerprint,
        "table": stats.table,
        "snapshot": stats.snapshot,
        "at": format_time(stats.at),
        "start": None if stats.start is None else format_time(stats.start),
        "until": None if stats.until is None else format_time(stats.until),
        "rows": stats.rows,
        "features": tuple(cast(FeatureValueStatistics, asdict(each)) for each in stats.features),
    }
    path = home.statistics / f"{stats.view}.json"
    path.parent.mkdir(parents=True, exist_ok=True)
    write_json_atomically(path, data)
    return data


def load_statistics(home: Home, view: str) -> ComputedStatistics | None:
    """Loads a view's stored statistics, if any. Raises DamagedData if the file is corrupt."""
    path = home.statistics / f"{view}.json"
    if not path.exists():
        return None
    try:
        data: ComputedStatistics = orjson.loads(path.read_bytes())
        return data
    except orjson.JSONDecodeError as error:
        raise DamagedData(
            f"{path} cannot be read: {error}",
            f"Delete it, then run: tondo features stats {view}",
        ) from None


def latest_statistics(
    home: Home, view: str, fingerprint: str, feature: str | None
) -> LatestStatistics | None:
    """Returns a view's stored statistics, if any, optionally filtered to one feature.

    ``current`` is true if they were computed for the definition with this ``fingerprint``.
    """
    stats = load_statistics(home, view)
    if stats is None:
        return None
    return {
        "at": stats["at"],
        "start": stats["start"],
        "until": stats["until"],
        "rows": stats["rows"],
        "table": stats["table"],
        "current": stats["fingerprint"] == fingerprint,
        "features": [each for each in stats["features"] if feature in (None, each["feature"])],
    }
