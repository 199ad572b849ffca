"""Tracks earlier feature view versions that are still in use and must stay up to date.

A model uses the view versions that it was trained on, even after their definitions change. A view
version is in use if a feature service pins it, or if a model version reads it that has an alias, or
belongs to a deployment, an adapter or an experiment.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import cast

from tondo.app.catalog.deployment_status import progress_from_status
from tondo.app.catalog.experiment_status import has_stopped, stored_experiment_state
from tondo.app.catalog.language_models import adapter_state
from tondo.app.catalog.resources import Resource, StoredResource
from tondo.app.catalog.specs import AdapterSpec
from tondo.app.catalog.store import Catalog
from tondo.app.errors import NotFound
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.grid import Grid
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView, RequestView
from tondo.training.gallery import Gallery, ModelVersion, having
from tondo.training.gallery.search import Condition, Search

ViewConsumers = Mapping[str, Sequence[str]]
"""Maps a view version's fingerprint to the sorted addresses of the resources that read it."""


@dataclass(frozen=True, slots=True)
class ActiveDefinitions:
    """The current feature definitions and the resources that consume each view version.

    ``kept`` has the view versions in use that read an earlier definition of their source, and
    ``models`` the model versions in use.
    """

    library: Library
    readers: ViewConsumers = field(default_factory=dict)
    kept: Sequence[FeatureView] = ()
    models: Sequence[ModelVersion] = ()

    def retained_views(self) -> list[FeatureView]:
        """Returns the earlier view versions that are still in use."""
        if not self.readers:
            return []
        views = (view for view in self.library.earlier_views() if view.fingerprint in self.readers)
        return [*{view.fingerprint: view for view in (*views, *self.kept)}.values()]

    def views_for_source(self, source: Source) -> list[FeatureView]:
        """Returns the views that read a source, including earlier versions still in use."""
        views = (*self.library.views(), *self.retained_views())
        return [view for view in views if view.source.name == source.name]


def view_version_consumers(
    catalog: Catalog, models: Iterable[tuple[str, ModelVersion]]
) -> ViewConsumers:
    """Maps each view version to its consumers. Returns {} if no view was ever replaced.

    ``models`` is the result of ``versions_in_use``.
    """
    if not catalog.replaced("FeatureView"):
        return {}
    consumers: dict[str, set[str]] = {}
    for resource in catalog.resources("FeatureService", "RequestView"):
        for fingerprint in _pinned_fingerprints(resource):
            consumers.setdefault(fingerprint, set()).add(resource.address)
    for address, version in models:
        for fingerprint in version.lineage.features.values():
            consumers.setdefault(fingerprint, set()).add(address)
    return {fingerprint: sorted(consumers[fingerprint]) for fingerprint in sorted(consumers)}


def versions_in_use(catalog: Catalog, gallery: Gallery) -> Iterator[tuple[str, ModelVersion]]:
    """Yields each model version in use, with what serves it or else with its family's address."""
    served = set[str]()
    for stored in catalog.list("Adapter", "Deployment", "Experiment"):
        for version in _active_model_versions(stored, gallery):
            served.add(version.name)
            yield stored.resource.address, version
    for version in gallery.search(Search((Condition("alias", "!=", ""),))):
        if version.name not in served:
            yield f"ModelFamily/{version.family}", version


def version_grid(version: ModelVersion) -> Grid | None:
    """Returns the grid on which a version is scored, without opening its package."""
    if forecast := version.inputs.get("forecast"):
        return cast("Grid | None", from_data(forecast["horizon"]).grid)
    population = version.inputs.get("population")
    if population is None or not population.get("on_grid"):
        return None
    schedule = population["schedule"]
    return Grid(schedule["every"], schedule["anchor"], schedule["zone"])


def grids_in_use(catalog: Catalog, gallery: Gallery) -> dict[str, set[Grid]]:
    """Returns the grids on which each view is read, by its fingerprint."""
    grids: dict[str, set[Grid]] = {}
    for _, version in versions_in_use(catalog, gallery):
        if grid := version_grid(version):
            for fingerprint in version.lineage.features.values():
                grids.setdefault(fingerprint, set()).add(grid)
    return grids


def adapter_versions(adapter: StoredResource, gallery: Gallery) -> Iterator[ModelVersion]:
    """Yields the versions that an adapter is to serve, serves, and would return to."""
    spec, state = AdapterSpec.model_validate(adapter.resource.spec), adapter_state(adapter)
    with suppress(NotFound):
        yield gallery.get(spec.family, spec.reference)
    for each in filter(None, (state.serving, state.previous)):
        yield from gallery.search(having("digest", each.digest))


def _active_model_versions(
    stored_resource: StoredResource, gallery: Gallery
) -> Iterator[ModelVersion]:
    """Yields the model versions in use by a deployment, an adapter or an active experiment."""
    if stored_resource.resource.kind == "Deployment":
        progress = progress_from_status(stored_resource.status)
        for candidate in (progress.serving, progress.previous, progress.target):
            if candidate is not None:
                with suppress(NotFound):
                    yield gallery.get(
                        str(stored_resource.resource.spec["family"]), candidate.version
                    )
    elif stored_resource.resource.kind == "Experiment" and not has_stopped(stored_resource):
        for candidate in stored_experiment_state(stored_resource.status).versions:
            yield from gallery.search(having("digest", candidate.digest.partition("/")[0]))
    elif stored_resource.resource.kind == "Adapter":
        yield from adapter_versions(stored_resource, gallery)


def _pinned_fingerprints(resource: Resource) -> Iterator[str]:
    """Yields the view fingerprints that a definition pins with ``view@fingerprint:feature``."""
    names: Iterable[str] = ()
    if resource.kind == "FeatureService":  # parsing it would parse all of its views
        names = (each for each in resource.spec["definition"]["views"] if isinstance(each, str))
    elif isinstance(definition := resource.definition, RequestView):
        input_names = (name for feature in definition.features.values() for name in feature.names())
        names = (name[1:] for name in input_names if name.startswith("@"))
    for name in names:
        _, _, fingerprint = name.partition(":")[0].partition("@")
        if fingerprint:
            yield fingerprint
