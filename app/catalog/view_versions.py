"""Tracks earlier feature view versions that are still in use and must stay up to date.

A model uses the view versions that it was trained on, even after their definitions change. A view
version is in use if it is read by a deployment's current, previous or target model, by a model in
an experiment, or by a feature service that pins it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from tondo.app.catalog.deployment_status import progress_from_status
from tondo.app.catalog.experiment_status import has_stopped, stored_experiment_state
from tondo.app.catalog.resources import Resource, StoredResource
from tondo.app.catalog.store import Catalog
from tondo.app.errors import NotFound
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureService, FeatureView, RequestView
from tondo.training.gallery import Gallery, ModelVersion, having

ViewConsumers = Mapping[str, Sequence[str]]
"""Maps a view version's fingerprint to the sorted addresses of the resources that read it."""


@dataclass(frozen=True, slots=True)
class ActiveDefinitions:
    """The current feature definitions and the resources that consume each view version."""

    library: Library
    readers: ViewConsumers = field(default_factory=dict)

    def retained_views(self) -> list[FeatureView]:
        """Returns the earlier view versions that are still in use."""
        if not self.readers:
            return []
        return [view for view in self.library.earlier_views() if view.fingerprint in self.readers]

    def views_for_source(self, source: Source) -> list[FeatureView]:
        """Returns the views that read a source, including earlier versions still in use."""
        views = (*self.library.views(), *self.retained_views())
        return [view for view in views if view.source.name == source.name]


def view_version_consumers(catalog: Catalog, gallery: Gallery) -> ViewConsumers:
    """Maps each view version to its consumers. Returns {} if no view was ever replaced."""
    if not catalog.replaced("FeatureView"):
        return {}
    consumers: dict[str, set[str]] = {}
    for stored_resource in catalog.list():
        versions = _active_model_versions(stored_resource, gallery)
        fingerprints = (each for version in versions for each in version.lineage.features.values())
        for fingerprint in (*_pinned_fingerprints(stored_resource.resource), *fingerprints):
            consumers.setdefault(fingerprint, set()).add(stored_resource.resource.address)
    return {fingerprint: sorted(consumers[fingerprint]) for fingerprint in sorted(consumers)}


def _active_model_versions(
    stored_resource: StoredResource, gallery: Gallery
) -> Iterator[ModelVersion]:
    """Yields the model versions in use by a deployment or an active experiment."""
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


def _pinned_fingerprints(resource: Resource) -> Iterator[str]:
    """Yields the view fingerprints that a definition pins with ``view@fingerprint:feature``."""
    definition = resource.definition
    names: Iterable[str] = ()
    if isinstance(definition, FeatureService):
        names = (member for member in definition.views if isinstance(member, str))
    elif isinstance(definition, RequestView):
        input_names = (name for feature in definition.features.values() for name in feature.names())
        names = (name[1:] for name in input_names if name.startswith("@"))
    for name in names:
        _, _, fingerprint = name.partition(":")[0].partition("@")
        if fingerprint:
            yield fingerprint
