"""Describes the views that are behind a stream, for the project that owns the stream."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, cast

from tondo.app.data.streams.results import StreamWorkerHealth
from tondo.app.installation.actor_names import stream_actor_names
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores


def describe_lagging_views(
    platform: MetadataStores, source: str, causes: Mapping[str, str], state: str
) -> list[str]:
    """Describes each cause, given by view id. Views of other projects remain anonymous."""
    if not causes:
        return []
    with platform.catalog() as catalog:
        projects = {
            each.address: each.project for each in catalog.resources("Source", "FeatureView")
        }
    messages = (
        f"view {view} is {state}: {cause}"
        if projects.get(f"FeatureView/{view.partition('@')[0]}") == projects.get(f"Source/{source}")
        else f"a view of another project is {state}"
        for view, cause in causes.items()
    )
    return list(dict.fromkeys(messages))


def report_held_views(
    platform: MetadataAndLake, reports: Mapping[str, Mapping[str, Any]]
) -> dict[str, StreamWorkerHealth]:
    """Moves each worker's ``held_views`` into ``failing``, unless the worker has an error."""
    health = {worker: dict(report) for worker, report in reports.items()}
    causes = {worker: report.pop("held_views", {}) for worker, report in health.items()}
    for source in platform.library().sources() if any(causes.values()) else ():
        for worker in health.keys() & stream_actor_names(source):
            messages = describe_lagging_views(platform, source.name, causes[worker], "held back")
            health[worker]["failing"] = health[worker]["failing"] or "; ".join(messages)
    return cast("dict[str, StreamWorkerHealth]", health)
