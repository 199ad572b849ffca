"""Opens the stores of resources and models."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy
from typing import TYPE_CHECKING

from tondo.app.access.keys import KeyFile
from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.definitions import extract_views
from tondo.app.catalog.names import Names, project_qualified_views
from tondo.app.catalog.namespaces import MODEL, VIEW, kinds_of
from tondo.app.catalog.store import Catalog
from tondo.app.installation.stores.installation import Installation

if TYPE_CHECKING:
    from tondo.features.definitions.views import FeatureView
    from tondo.features.user_code.store import CodeStore
    from tondo.training.artifacts import ArtifactStore
    from tondo.training.gallery import Gallery, ModelVersion
    from tondo.training.gallery.sql import SqlGallery
    from tondo.training.package import Package


class MetadataStores(Installation):
    """The catalog, the model registry, artifacts, code and API keys."""

    __slots__ = ()

    @contextmanager
    def catalog(self) -> Iterator[Catalog]:
        """Opens the catalog read-only. Safe to use while another process is writing."""
        with Catalog(self.database(self.home.catalog), self.clock, read_only=True) as catalog:
            yield catalog

    @contextmanager
    def gallery(self) -> Iterator[Gallery]:
        """Opens the model registry read-only; it is empty until a version is registered."""
        from tondo.training.gallery import MemoryGallery
        from tondo.training.gallery.sql import SqlGallery

        database = self.database(self.home.gallery)
        if not database.exists():
            yield MemoryGallery(self.clock)
            return
        with SqlGallery(database, self.clock, read_only=True) as registry:
            yield registry

    def catalog_writer(self, holder: str) -> Catalog:
        """Opens the catalog for exclusive writing; ``holder`` identifies the lock holder."""
        self.require_primary()
        self.home.make()
        return Catalog(self.database(self.home.catalog), self.clock, who=holder)

    def gallery_writer(self, holder: str) -> SqlGallery:
        """Opens the model registry for exclusive writing; ``holder`` identifies the lock holder."""
        self.require_primary()
        self.home.make()
        from tondo.training.gallery.sql import SqlGallery

        return SqlGallery(self.database(self.home.gallery), self.clock, who=holder)

    def copy_gallery(self, target: Installation) -> None:
        """Copies the model registry to another installation."""
        from tondo.training.gallery.sql import copy_gallery

        source = self.database(self.home.gallery)
        if source.exists():
            copy_gallery(source, target.database(target.home.gallery), self.clock)

    def artifacts(self) -> ArtifactStore:
        """Opens the content-addressed artifact store."""
        if self.settings.storage.url:
            from tondo.training.stored import StoredArtifacts

            return StoredArtifacts(self._remote_folders(self.home.artifacts))
        from tondo.training.artifacts import LocalArtifacts

        return LocalArtifacts(self.home.artifacts)

    def package(self, digest: str) -> Package:
        """Loads a model package from the artifact store. Raises NotFound or DamagedData."""
        from tondo.training.package import load_package

        return load_package(self.artifacts().path(digest), digest)

    def find_version(self, reference: str) -> ModelVersion:
        """Resolves a ``FAMILY[:VERSION|@ALIAS]`` reference. Raises BadInput or NotFound."""
        from tondo.app.catalog.model_versions import find_version

        with self.gallery() as gallery:
            return find_version(gallery, reference)

    def code_store(self) -> CodeStore:
        """Opens the store of code bundles."""
        from tondo.features.user_code.store import CodeStore

        return CodeStore(self._code_location)

    def keys(self) -> KeyFile:
        """Opens the API key store."""
        return KeyFile(self.home.keys, self.clock)

    def names(self, *namespaces: str) -> Names:
        """Returns a resolver for project-relative names in the given namespaces."""
        with self.catalog() as catalog:
            return self._names(catalog, *namespaces)

    def _names(self, catalog: Catalog, *namespaces: str) -> Names:
        kinds = ("Project", *(kind for namespace in namespaces for kind in kinds_of(namespace)))
        roles = self.identity and tuple(self.identity.roles.items())
        return copy(catalog.reuse(kinds, _index_names, kinds, roles))  # it may allocate names

    def resolve_name(self, namespace: str, name: str) -> str:
        """Resolves a user-supplied resource name to its stored name."""
        return self.names(namespace).resolve_reference(namespace, name, self.project)

    def resolve_model(self, name: str, catalog: Catalog | None = None) -> str:
        """Resolves a project-relative model name. An open ``catalog`` saves opening another."""
        if not self.project:
            return name
        names = self.names(MODEL) if catalog is None else self._names(catalog, MODEL)
        return names.resolve_reference(MODEL, name, self.project)

    def resolve_label(self, ref: str) -> str:
        """Resolves the source name in a ``source:column`` label reference."""
        source, colon, column = ref.partition(":")
        return f"{self.resolve_name('Source', source)}{colon}{column}"

    def resolve_features(self, refs: str) -> str:
        """Resolves a feature service name, or references such as ``view:feature,view:*``."""
        return self.names("FeatureService", VIEW).features(refs, self.project)

    def resolve_reference(self, ref: str) -> str:
        """Resolves a reference to a feature service, view, ``view:feature`` or source."""
        return self.names("FeatureService", VIEW, "Source").thing(ref, self.project)

    def all_view_versions(self) -> list[FeatureView]:
        """Returns every view version ever applied, plus the ``project/view`` aliases."""
        with self.catalog() as catalog:
            return [*catalog.reuse(["FeatureView"], _list_view_versions)]


def _list_view_versions(catalog: Catalog) -> list[FeatureView]:
    views = catalog.resources("FeatureView")
    return extract_views([*catalog.replaced("FeatureView"), *views]) + project_qualified_views(
        views
    )


def _index_names(
    catalog: Catalog, kinds: tuple[str, ...], roles: tuple[tuple[str, Role], ...] | None
) -> Names:
    return Names(catalog.resources(*kinds), None if roles is None else Identity("", dict(roles)))
