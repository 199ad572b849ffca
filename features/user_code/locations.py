"""Finds bundles by digest, and unpacks them on this machine."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

from tondo.features.errors import NotFound
from tondo.features.user_code.bundles import DIGEST_PATTERN, Bundle, unpack_archive

_CAPTURED: dict[str, Bundle] = {}


def remember_bundle(bundle: Bundle) -> None:
    """Records a bundle that was captured in this process."""
    _CAPTURED[bundle.digest] = bundle


def captured_bundle(digest: str) -> Bundle | None:
    """Returns the bundle with this digest, if it was captured in this process."""
    return _CAPTURED.get(digest)


def bundle_folder(digest: str) -> Path:
    """Returns the folder of an unpacked bundle. Raises NotFound."""
    cache_home = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
    folder = Path(cache_home, "tondo", "code", digest)
    if DIGEST_PATTERN.fullmatch(digest) and folder.exists():
        return folder
    bundle = captured_bundle(digest)
    if bundle is None:
        raise NotFound(f"code bundle {digest[:12]} not found", "Apply the project again.")
    with tempfile.NamedTemporaryFile() as archive:
        bundle.write_archive(Path(archive.name))
        unpack_archive(Path(archive.name), digest, folder)
    return folder
