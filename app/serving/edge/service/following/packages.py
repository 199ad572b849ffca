"""Downloads and verifies the packages that a follower serves."""

from __future__ import annotations

import tempfile
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from tondo.app.errors import DamagedData, NotFound
from tondo.app.installation.home import Home
from tondo.app.models.registry import CODE_FOLDER, check_digest, open_bundle
from tondo.app.serving.edge.service.following.connection import PlatformConnection
from tondo.app.serving.followers import CheckSigner
from tondo.features.user_code.store import CodeStore
from tondo.training.artifacts import LocalArtifacts, delete_path
from tondo.training.package.manifest import parse_manifest
from tondo.training.package.package import MANIFEST_FILE, read_json
from tondo.training.package.plans import served_views


class PackageCache:
    """The packages in a follower's folder."""

    def __init__(self, home: Home, connection: PlatformConnection, check: CheckSigner) -> None:
        self._home, self._connection, self._check_signer = home, connection, check
        self.artifacts = LocalArtifacts(home.artifacts)
        self._views: dict[str, frozenset[str]] = {}
        self._kept_digests: Collection[str] | None = None

    def views(self, digest: str) -> frozenset[str]:
        """Returns the ids of the views that a package reads, downloading it if necessary."""
        if digest not in self._views:
            try:
                path = self.artifacts.path(digest)
            except NotFound, DamagedData:
                self._download(_root(digest))
                path = self.artifacts.path(digest)
            manifest = parse_manifest(read_json(path / MANIFEST_FILE))
            self._views[digest] = frozenset(served_views(manifest))
        return self._views[digest]

    def recheck(self, digest: str) -> None:
        """Makes the next call of ``views`` verify the package again."""
        self._views.pop(digest, None)

    def keep_only(self, digests: Collection[str]) -> None:
        """Removes all other packages."""
        if digests != self._kept_digests:
            self.artifacts.keep_only({*map(_root, digests)})
            self._views = {each: views for each, views in self._views.items() if each in digests}
            self._kept_digests = digests

    def _download(self, digest: str) -> None:
        scratch = self._home.run / "downloads"
        with suppress(FileNotFoundError):
            delete_path(scratch)  # a killed download
        scratch.mkdir(parents=True)
        with tempfile.TemporaryDirectory(dir=scratch) as name:
            folder, file = Path(name, "unpacked"), Path(name, f"package {digest[:12]}")
            self._connection.download_package(digest, file)
            with open_bundle(file) as bundle:
                self._check_signer(bundle.signer)
                bundle.extract(folder)
                check_digest(folder, "package", digest)
            source, target = CodeStore(str(folder / CODE_FOLDER)), CodeStore(str(self._home.code))
            for listing in filter(None, map(source.listing, source.digests())):
                target.put(listing, source.open_file)
            delete_path(self.artifacts.place(digest))  # a damaged copy
            self.artifacts.put(folder / "package")


def _root(digest: str) -> str:
    return digest.partition("/")[0]
