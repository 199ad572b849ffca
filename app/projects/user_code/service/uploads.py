"""Receives bundles from remote clients. An upload is staged, and approves nothing."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import accumulate
from pathlib import Path
from typing import IO, Any

import orjson

from tondo.app.access.roles import Identity
from tondo.app.errors import BadInput, DamagedData
from tondo.app.installation.audit_log.record import PLATFORM_KIND, record_change
from tondo.app.installation.compose import Platform
from tondo.app.operations.code_permission import authorize_code_upload
from tondo.app.projects.user_code.service.access import CodeAccess
from tondo.app.projects.user_code.service.storing import lock_code_store
from tondo.features.user_code.capture.resources import check_requirements
from tondo.features.user_code.listings import BundleListing, FileOpener, parse_listing
from tondo.features.user_code.store import CodeStore


def receive_bundle(
    platform: Platform,
    caller: Identity,
    digest: str,
    data: Mapping[str, Any],
    upload: Path | None,
    checksums: Sequence[str],
) -> list[str]:
    """Stages a bundle, or returns the checksums of the data files that it still needs.

    ``data`` is its listing, and ``upload`` has the files with ``checksums``, one after the other.
    Raises Forbidden, or BadInput if the bundle is invalid or too large.
    """
    authorize_code_upload(platform.settings, caller, None)
    access, store = CodeAccess(platform, caller), platform.code_store()
    try:
        listing = parse_listing(digest, orjson.dumps(data))
        check_requirements(listing.manifest["requirements"])
        open_file = _open_upload(listing, upload, checksums) if upload else store.open_file
        with lock_code_store(platform.home):
            required_files = _required_files(store, access, listing)
            if not set(required_files) <= set(checksums if upload else ()):
                return required_files
            store.put(listing, open_file, staged=True)
            if not (receipt := access.receipts / digest).exists():
                details = f"{listing.manifest['entry'].rpartition(':')[2]} {digest[:12]}"
                record_change(platform, PLATFORM_KIND, "code", "upload code", details, caller.name)
            receipt.parent.mkdir(parents=True, exist_ok=True)
            receipt.touch()
    except DamagedData as error:
        raise BadInput(error.what, error.hint) from None
    except orjson.JSONEncodeError as error:
        raise BadInput(f"the listing is invalid: {error}", "Send code with tondo apply.") from None
    return []


def _required_files(store: CodeStore, access: CodeAccess, listing: BundleListing) -> list[str]:
    """Lists the files to upload. Knowing the checksum of another project's file is not enough."""
    unknown_files = set(listing.sizes)
    for digest in access.known_digests:
        with suppress(DamagedData):
            if unknown_files and (known_listing := store.listing(digest)):
                unknown_files -= known_listing.sizes.keys()
    return sorted(unknown_files.union(store.missing_files(listing)))


def _open_upload(listing: BundleListing, upload: Path, checksums: Sequence[str]) -> FileOpener:
    """Verifies every file in an upload, also those that the store has, and returns their opener."""
    sizes = [listing.sizes[checksum] for checksum in checksums if checksum in listing.sizes]
    if len(sizes) != len(checksums) or sum(sizes) != upload.stat().st_size:
        raise BadInput("the upload does not match the bundle's files", "Upload them again.")
    offsets = dict(zip(checksums, accumulate(sizes, initial=0), strict=False))

    @contextmanager
    def open_file(checksum: str) -> Iterator[IO[bytes]]:
        with upload.open("rb") as file:
            file.seek(offsets[checksum])
            yield file

    for checksum in offsets:
        listing.copy_file(checksum, open_file, lambda _: None)
    return open_file
