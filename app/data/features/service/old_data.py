"""Warns when a view is materialized from data that is older than its aggregation windows."""

from __future__ import annotations

from tondo.app.catalog.definitions import services_reading
from tondo.app.data.features.service.newest_events import NewestEvents
from tondo.app.times import format_time
from tondo.features.definitions.library import Library
from tondo.features.definitions.nested import feature_aggregations
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import DAY, HOUR, SECOND, duration
from tondo.features.findings import Finding
from tondo.features.offline.checks.empty_features import format_names_with_verb
from tondo.features.online.provenance import Version


def stale_data_warnings(
    library: Library, view: FeatureView, events: NewestEvents, version: Version, now: int
) -> list[Finding]:
    """Warns if a view's online version has features that are empty for every entity.

    The check is skipped if all of the view's services use ``clock="replay"``, because their
    requests specify a timestamp.
    """
    clocks = {each.clock for each in services_reading(library, view.name)}
    if clocks == {"replay"}:
        return []
    names, newest_at = events.outdated_features(view, version, now)
    if not names or newest_at is None:
        return []
    age = now - newest_at
    age_text = f"{age // DAY:,} days" if age >= 2 * DAY else _format_age(age)
    return [
        Finding(
            "old-data",
            f"The newest event of {view.source.name} is {age_text} old "
            f"({format_time(newest_at)}), so {_describe_effects(view, names)} for every "
            f"{view.entity.name}",
            "Load newer rows and materialize again. To serve historical data instead, set "
            'clock="replay" in the feature service, apply it, materialize with --until '
            f'{format_time(newest_at + SECOND)}, train again, and send "at" with each request.',
            subject=view.name,
        )
    ]


def _describe_effects(view: FeatureView, names: list[str]) -> str:
    with_request = {name for name, each in feature_aggregations(view) if each.includes_request}
    refs: dict[str, list[str]] = {}
    for name in names:
        effect = "left with only the request" if name in with_request else "empty"
        refs.setdefault(effect, []).append(f"{view.name}:{name}")
    return " and ".join(f"{format_names_with_verb(refs[effect])} {effect}" for effect in refs)


def _format_age(age: int) -> str:
    unit = HOUR if age >= HOUR else SECOND
    return duration(age // unit * unit or age)
