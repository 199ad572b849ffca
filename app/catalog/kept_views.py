"""Decides how the views of model versions stay current after their sources have changed."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import orjson

from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.fingerprint import input_options
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.library import Library
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView, joined_views
from tondo.features.errors import DefinitionError, NotFound
from tondo.features.findings import Finding
from tondo.features.lineage.columns import columns_read, provides
from tondo.training.gallery import ModelVersion


def trained_plan(package: Path) -> ServicePlan:
    """Returns all features of any package, also of a language model's, without loading it."""
    manifest = orjson.loads((package / "manifest.json").read_bytes())
    plan: ServicePlan = from_data(manifest.get("candidates", manifest)["plan"])
    return plan


def superseded_views(
    library: Library, versions: Iterable[ModelVersion], locate: Callable[[str], Path]
) -> Iterator[FeatureView]:
    """Yields the views of these versions that differ from the library's, with their schemas."""
    seen = {view.fingerprint for view in library.views()}
    if versions := [
        each for each in versions if not seen.issuperset(each.lineage.features.values())
    ]:
        seen |= {view.fingerprint for view in library.earlier_views() if not view.source.joins}
    for version in versions:
        if not seen.issuperset(version.lineage.features.values()):
            with suppress(NotFound, FileNotFoundError):  # a pruned version reads nothing
                for view in (each.view for each in trained_plan(locate(version.digest)).views):
                    if view.fingerprint not in seen:
                        seen.add(view.fingerprint)
                        yield view


def was_applied(view: FeatureView, history: Sequence[FeatureView]) -> bool:
    """Whether a view was once applied. An imported package could otherwise run any query."""
    sources = (
        s for each in with_joined_sources([view.source]) for s in (each, *upstream_sources(each))
    )
    schemas = {source.name: source.columns for source in sources if source.schema}
    for candidate in (each for each in history if each.name == view.name):
        with suppress(DefinitionError):
            library = Library()
            library.add(candidate)
            if library.with_schemas(schemas).view(view.name).fingerprint == view.fingerprint:
                return True
    return False


def frozen_reason(view: FeatureView, library: Library) -> str:
    """Returns why an earlier view can no longer get new rows, or "" if it can."""
    applied = {source.name: source for source in library.sources()}
    for each in (view, *(join.view for join in joined_views(view.source))):
        source = each.source
        if reason := _frozen_source(source, each.columns_read(), applied):
            return reason
        new = applied[source.name]
        # A stream's workers accept and deduplicate events once, for all of its views.
        if (source.stream or new.stream) and input_options(source) != input_options(new):
            return f"the options of streaming source {source.name} changed"
    return ""


def frozen_view_finding(version: ModelVersion, view: FeatureView, reason: str) -> Finding:
    """Returns the warning for a result of ``frozen_reason``."""
    return Finding(
        "frozen-features",
        f"{version.name} reads {view.name}, which gets no new values as it was trained, because "
        f"{reason}",
        f"Keep the old source beside a new one, or run: tondo train {version.family} --promote",
        subject=version.family,
    )


def _frozen_source(source: Source, columns: Collection[str], applied: Mapping[str, Source]) -> str:
    new = applied.get(source.name)
    if new is None or (source.derived is not None and new.derived is None):
        return f"source {source.name} is no longer {'derived' if new else 'defined'}"
    if source.derived is not None:
        if provides(new, source, columns):
            return ""
        reasons = (
            _frozen_source(source.inputs[n], names, applied)
            for n, names in columns_read(source).items()
        )
        return next(filter(None, reasons), "")
    if new.table != source.table:
        return f"source {source.name} no longer reads {source.table}"
    lost = [
        name
        for name in columns
        if name in (source.schema or ()) and name not in (new.schema or columns)
    ]
    return f"source {source.name} no longer has column {lost[0]!r}" if lost else ""
