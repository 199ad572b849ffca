"""Reads the applied definitions, which take missing schemas from the lake."""

from __future__ import annotations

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

    def active_definitions(self) -> ActiveDefinitions:
        """Returns the current definitions, plus the consumers of superseded view versions."""
        library = self.library()
        with self.catalog() as catalog, self.gallery() as registry:
            readers = view_version_consumers(catalog, registry)
            if readers.keys() <= {view.fingerprint for view in library.views()}:
                return ActiveDefinitions(library, readers)
            versions = [version for _, version in versions_in_use(catalog, registry)]
        views, history = (
            superseded_views(library, versions, self.artifacts().path),
            self.all_view_versions(),
        )
        kept = [
            each
            for each in views
            if was_applied(each, history) and not frozen_reason(each, library)
        ]
        return ActiveDefinitions(library, readers, kept)
