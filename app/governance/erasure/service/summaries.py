"""Removes an entity's values from view statistics and monitors' histories, and keeps the rest."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import cache, partial
from pathlib import Path

from tondo.app.data.features import clear_values, restore_values
from tondo.app.errors import DamagedData, NotFound, TondoError
from tondo.app.governance.erasure.service import feature_values
from tondo.app.governance.erasure.service.scope import ErasureScope
from tondo.app.governance.erasure.service.stale_views import active_views
from tondo.app.installation.pending_erasures import read_pending
from tondo.app.monitoring.quality import HISTORY_SUFFIX, remove_segments
from tondo.features.definitions.subject import Subject
from tondo.training.gallery import ModelVersion
from tondo.training.package.package import read_json


def clean_histories(scope: ErasureScope) -> list[str]:
    """Removes the segments that are named by the key. Returns the monitors that had any."""
    subject_for = cache(partial(_segment_subject, scope))

    def is_erased(family: str, column: str, text: str) -> bool:
        values: list[str | float] = [text]
        with suppress(ValueError):
            if str(float(text)) == text:  # from a column of floats
                values.append(float(text))
        return subject_for(family).is_in({column: values})

    home = scope.platform.home
    monitors = sorted(path.stem for path in home.statistics.glob(f"*{HISTORY_SUFFIX}"))
    return [monitor for monitor in monitors if remove_segments(home, monitor, is_erased)]


def versions_with_segments(scope: ErasureScope) -> list[str]:
    """Returns the model versions whose metrics, which cannot change, have a segment of the key."""
    with scope.platform.gallery() as registry:
        segments = [(each, [*_segments(scope, each)]) for each in registry.list()]
    subject_for = cache(partial(_segment_subject, scope))
    return [
        version.name
        for version, names in segments
        if any(subject_for(version.family).is_in({column: value}) for column, value in names)
    ]


def _segments(scope: ErasureScope, version: ModelVersion) -> Iterator[tuple[str, str]]:
    """Yields the column and the value of each of a version's segments and partitions."""
    for column, _, value in (m.segment.partition("=") for m in version.metrics if m.segment):
        yield column.replace(":", "__"), value
    if version.evaluation and version.lineage.parameters.get("partition_by"):
        with suppress(NotFound, DamagedData):
            page = read_json(scope.platform.artifacts().path(version.evaluation))
            if results := page.get("partitions"):
                yield from ((results["column"], p["value"]) for p in results["parts"] if p["value"])


def _segment_subject(scope: ErasureScope, family: str) -> Subject:
    """Matches the key in those columns of a model's rows that may hold the entity's keys."""
    verdict = scope.model(family)
    keys = (*verdict.erased, *verdict.undecided)
    features = feature_values.input_key_features(scope.lineage, family, keys)
    return scope.subject.with_key_columns(keys).with_feature_columns(features)


def clear_statistics(scope: ErasureScope) -> list[str]:
    """Removes the values from statistics that may have sampled the entity. Returns their views.

    A maximum or a frequent value may be the entity's even if its rows have since expired.
    """
    home, views = scope.platform.home, list[str]()
    for path in _statistics_files(scope):
        if path.suffix != ".json":  # an interrupted write
            path.unlink(missing_ok=True)
            continue
        try:
            clear_values(home, path.stem)
        except DamagedData:
            path.unlink()
        views.append(path.stem)
    return views


def recompute_statistics(scope: ErasureScope) -> None:
    """Computes the cleared statistics again. Call it once the tables are clean."""
    platform, paths = scope.platform, _statistics_files(scope)
    if not paths or scope.shares_servers or read_pending(platform.home).stale_tables:
        return
    names = {path.stem for path in paths}
    for view in active_views(platform).values():
        if view.name in names:
            with suppress(TondoError):  # its message may contain a key; the command shows it
                restore_values(platform, view)


def _statistics_files(scope: ErasureScope) -> list[Path]:
    paths = scope.platform.home.statistics.glob("*")
    return sorted(p for p in paths if p.suffix != HISTORY_SUFFIX and scope.reads_entity(p.stem))
