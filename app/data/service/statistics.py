"""Statistics of feature views: computed from the lake and stored in one file per view."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

import orjson

from tondo.app.catalog.names import VIEW
from tondo.app.errors import DamagedData
from tondo.app.installation.compose import Platform
from tondo.app.installation.jobs.files import write_whole
from tondo.app.times import written
from tondo.features.definitions.library import Library, resolve
from tondo.features.offline.statistics import Moments, view_statistics
from tondo.features.system.progress import Advance

Data = dict[str, Any]


def compute(
    platform: Platform, library: Library, view: str, between: Moments, rows: int, advance: Advance
) -> Data:
    """Computes and stores a view's statistics, replacing earlier ones. Raises NotFound."""
    view = library.view(platform.called(VIEW, view)).name
    advance("joining a sample of its events", 0, 1)
    plan = resolve(library, f"{view}:*")
    stats = view_statistics(plan, platform.lake(), platform.clock.now(), between=between, rows=rows)
    data = asdict(stats) | {
        "at": written(stats.at),
        "start": None if stats.start is None else written(stats.start),
        "until": None if stats.until is None else written(stats.until),
    }
    path = platform.home.statistics / f"{view}.json"
    path.parent.mkdir(parents=True, exist_ok=True)
    write_whole(path, data)
    advance("done", 1, 1)
    return data


def kept(platform: Platform, view: str) -> Data | None:
    """The stored statistics, or None. Raises DamagedData."""
    path = platform.home.statistics / f"{view}.json"
    if not path.exists():
        return None
    try:
        data: Data = orjson.loads(path.read_bytes())
        return data
    except orjson.JSONDecodeError as error:
        raise DamagedData(
            f"{path} cannot be read: {error}",
            f"Delete it, then run: tondo features stats {view}",
        ) from None


def described(platform: Platform, data: Data) -> Data:
    """Adds the statistics, if there are any, to the description of a view or feature.

    ``current`` is false if the view's meaning has changed since they were computed.
    """
    stats = kept(platform, data["view"]) if "view" in data else None
    if stats is None:
        return data
    features = [f for f in stats["features"] if f["feature"] == data.get("feature", f["feature"])]
    about = {name: stats[name] for name in ("at", "start", "until", "rows", "table")}
    current = stats["fingerprint"] == data["fingerprint"]
    return data | {"statistics": {**about, "current": current, "features": features}}
