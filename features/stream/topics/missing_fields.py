"""Counts events that lack a declared field, for example because a producer renamed it.

Many producers omit nulls, so a missing field is read as null rather than rejected.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from tondo.features.definitions.sources import Source
from tondo.features.stream.topics.progress import FeedProgress

_ALERT_THRESHOLD = 100


def track_missing_fields(
    source: Source, events: Sequence[Mapping[str, Any]], progress: FeedProgress
) -> None:
    """Updates the missing field counts in ``progress``. Events must be in arrival order."""
    for name in _required_fields(source) if events else ():
        has_field = [name in event for event in reversed(events)]
        if count := has_field.count(False):
            progress.missing[name] = progress.missing.get(name, 0) + count
        previous_streak = progress.missing_runs.pop(name, 0)
        if streak := previous_streak + count if count == len(events) else has_field.index(True):
            progress.missing_runs[name] = streak


def missing_field_counts(source: Source, progress: FeedProgress) -> dict[str, int]:
    """Returns the number of events that lacked each required field."""
    return {
        name: progress.missing[name]
        for name in _required_fields(source)
        if name in progress.missing
    }


def missing_field_alert(source: Source, progress: FeedProgress) -> str:
    """Returns an alert about fields missing from all recent events, or an empty string."""
    names = [
        n for n in _required_fields(source) if progress.missing_runs.get(n, 0) >= _ALERT_THRESHOLD
    ]
    if not names:
        return ""
    return (
        f"the last {_ALERT_THRESHOLD} events are missing {', '.join(names)}, so null is stored. "
        f"Correct the source or the producer. If this is expected, declare optional={names}."
    )


def _required_fields(source: Source) -> list[str]:
    return [name for name in source.given_columns if name not in (source.optional or ())]
