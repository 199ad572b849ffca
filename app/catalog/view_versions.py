"""Tracks earlier view versions that are still in use and must stay up to date.

A model keeps using the features that it was trained on, even if their definitions change. So the
current, the previous and the next version of a deployment are readers, and so are the versions of
an experiment, and every service that pins an earlier version of a view.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from tondo.app.catalog.deployment_status import progress_of
from tondo.app.catalog.experiment_status import has_stopped, stored_experiment_state
from tondo.app.catalog.resources import Resource, StoredResource
from tondo.app.catalog.store import Catalog
from tondo.app.errors import NotFound
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureService, FeatureView, RequestView
from tondo.training.gallery import Gallery, ModelVersion, having

Readers = Mapping[str, Sequence[str]]
"""Maps a view version's fingerprint to the sorted addresses of the resources that read it."""


@dataclass(frozen=True, slots=True)
class ActiveDefinitions:
    """The current definitions, and the readers of each view version."""

    library: Library
    readers: Readers = field(default_factory=dict)

    def retained_views(self) -> list[FeatureView]:
        """Returns the earlier view versions that are still in use."""
        if not self.readers:
            return []
        return [view for view in self.library.earlier_views() if view.fingerprint in self.readers]

    def views_for_source(self, source: Source) -> list[FeatureView]:
        """Returns the views that read a source, including earlier versions still in use."""
        views = (*self.library.views(), *self.retained_views())
        return [view for view in views if view.source.name == source.name]


def readers_in(catalog: Catalog, gallery: Gallery) -> Readers:
    """Returns the readers of each view version, or {} if no view was ever replaced."""
    if not catalog.replaced("FeatureView"):
        return {}
    readers: dict[str, set[str]] = {}
    for stored in catalog.list():
        versions = _versions(stored, gallery)
        trained_on = (each for version in versions for each in version.lineage.features.values())
        for fingerprint in (*_pinned_fingerprints(stored.resource), *trained_on):
            readers.setdefault(fingerprint, set()).add(stored.resource.address)
    return {fingerprint: sorted(readers[fingerprint]) for fingerprint in sorted(readers)}


def _versions(stored: StoredResource, gallery: Gallery) -> Iterator[ModelVersion]:
    """The model versions that a deployment may serve, or those of an experiment until it stops."""
    if stored.resource.kind == "Deployment":
        progress = progress_of(stored.status)
        for candidate in (progress.serving, progress.previous, progress.target):
            if candidate is not None:
                with suppress(NotFound):
                    yield gallery.get(str(stored.resource.spec["family"]), candidate.version)
    elif stored.resource.kind == "Experiment" and not has_stopped(stored):
        for candidate in stored_experiment_state(stored.status).versions:
            yield from gallery.search(having("digest", candidate.digest.partition("/")[0]))


def _pinned_fingerprints(resource: Resource) -> Iterator[str]:
    """The fingerprints in ``view@fingerprint:feature``, wherever a definition has one."""
    definition = resource.definition
    names: Iterable[str] = ()
    if isinstance(definition, FeatureService):
        names = (member for member in definition.views if isinstance(member, str))
    elif isinstance(definition, RequestView):
        reads = (name for feature in definition.features.values() for name in feature.names())
        names = (name[1:] for name in reads if name.startswith("@"))
    for name in names:
        _, _, fingerprint = name.partition(":")[0].partition("@")
        if fingerprint:
            yield fingerprint
