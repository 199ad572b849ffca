"""Reads the applied definitions, which take missing schemas from the lake."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from tondo.app.catalog.applied_library import AppliedLibrary
from tondo.app.catalog.kept_views import frozen_reason, superseded_views, was_applied
from tondo.app.catalog.view_versions import (
    ActiveDefinitions,
    versions_in_use,
    view_version_consumers,
)
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.stores.offline import OfflineStores
from tondo.features.definitions.library import Library


class MetadataAndLake(MetadataStores, OfflineStores):
    """All stores except those of serving and streams."""

    __slots__ = ()

    def library(self) -> Library:
        """Returns all applied definitions, filling in missing source schemas from the lake."""
        with self.catalog() as catalog:
            return AppliedLibrary(catalog, self.table_schemas)

    def active_definitions(self, around: str | None = None) -> ActiveDefinitions:
        """Returns the current definitions, plus the consumers of superseded view versions.

        With ``around``, it may omit all views but those that have this name or read what has it,
        and the models that read none of them. It then parses only the rest.
        """
        with self.catalog() as catalog, self.gallery() as registry:
            library = AppliedLibrary(catalog, self.table_schemas)
            in_use = [*versions_in_use(catalog, registry)]
            readers = view_version_consumers(catalog, in_use)
            active = ActiveDefinitions(library, readers, models=[model for _, model in in_use])
            if around is not None:
                names = catalog.names_by_fingerprint("FeatureView")
                active = _narrow(active, library, around, names)
        if not active.readers:
            return active
        superseded = [*superseded_views(active.library, active.models, self.artifacts().path)]
        history = self.all_view_versions() if superseded else []
        applied = (each for each in superseded if was_applied(each, history))
        return replace(active, kept=[v for v in applied if not frozen_reason(v, active.library)])


def _narrow(
    active: ActiveDefinitions, library: AppliedLibrary, around: str, names: Mapping[str, str]
) -> ActiveDefinitions:
    """Keeps the views around a name, their models and those models' other views, if it can."""
    features = [(model, model.lineage.features.values()) for model in active.models]
    # A view that takes its schema from a table has another fingerprint than the catalog knows.
    if not names.keys() >= set(active.readers).union(*(each for _, each in features)):
        return active
    views = library.views_mentioning(around)
    models = [model for model, each in features if any(names[f] in views for f in each)]
    views |= {names[each] for model in models for each in model.lineage.features.values()}
    readers = {f: addresses for f, addresses in active.readers.items() if names[f] in views}
    return ActiveDefinitions(library.narrowed(around, views), readers, models=models)
