"""A bundle's listing: everything in it except the contents of its data files.

Data files are stored and sent separately, by checksum, so editing a function does not copy its
model again.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import IO, Any

import orjson

from tondo.features.errors import Conflict, DamagedData
from tondo.features.user_code import bundles
from tondo.features.user_code.bundles import CODE, DIGEST_PATTERN, FILES, FORMAT, Bundle

FileOpener = Callable[[str], AbstractContextManager[IO[bytes]]]
"""Opens the data file that has the given checksum."""
_CHUNK_BYTES = 4 << 20


@dataclass(frozen=True, slots=True)
class BundleListing:
    """A bundle's manifest, its source text by path, and its data files' sizes by checksum."""

    digest: str
    manifest: Mapping[str, Any]
    code: Mapping[str, str]
    sizes: Mapping[str, int]

    @property
    def files(self) -> Mapping[str, str]:
        """The checksums of the data files, by path."""
        checksums: Mapping[str, str] = self.manifest[FILES]
        return checksums

    def data(self) -> dict[str, Any]:
        """Returns the JSON form that ``parse_listing`` reads."""
        return {"manifest": self.manifest, "code": self.code, "sizes": self.sizes}

    def copy_file(
        self, checksum: str, open_file: FileOpener, write: Callable[[bytes], object]
    ) -> None:
        """Copies a data file in chunks. Raises DamagedData at the end if its content is wrong."""
        actual_checksum, remaining_bytes = hashlib.sha256(), self.sizes[checksum]
        with open_file(checksum) as source:
            while remaining_bytes and (chunk := source.read(min(remaining_bytes, _CHUNK_BYTES))):
                actual_checksum.update(chunk)
                write(chunk)
                remaining_bytes -= len(chunk)
        if remaining_bytes or actual_checksum.hexdigest() != checksum:
            name = next(name for name, value in self.files.items() if value == checksum)
            raise DamagedData(
                f"file {name} of code bundle {self.digest[:12]} does not match its checksum",
                "If it was being edited, try again. To check stored code, run: tondo doctor",
            )


def open_captured(bundle: Bundle) -> tuple[BundleListing, FileOpener]:
    """Returns a captured bundle's listing and files. Raises Conflict if a file has changed."""
    paths = {bundle.manifest[FILES][name]: path for name, path in bundle.files.items()}
    for checksum, path in paths.items():
        if not path.is_file() or bundles.file_digest(path) != checksum:
            raise Conflict(
                f"{path} has changed since the definition that uses it was created",
                "Run the code that creates the definition again.",
            )
    sizes = {checksum: path.stat().st_size for checksum, path in paths.items()}
    listing = BundleListing(bundle.digest, bundle.manifest, bundle.code, sizes)
    return listing, lambda checksum: paths[checksum].open("rb")


def parse_listing(digest: str, content: bytes) -> BundleListing:
    """Parses untrusted JSON. Raises DamagedData unless it is a valid listing with this digest."""
    try:
        data = orjson.loads(content)
        listing = BundleListing(digest, data["manifest"], data["code"], data["sizes"])
        _check_limits(listing)
        _check_contents(listing)
    except (AttributeError, KeyError, RecursionError, SyntaxError, TypeError, ValueError) as error:
        raise DamagedData(
            f"cannot read the code bundle {digest[:12]}: {error}",
            "Apply the project again, with the platform's versions of Python and Tondo.",
        ) from None
    return listing


def _check_limits(listing: BundleListing) -> None:
    if listing.manifest["format"] != FORMAT:
        raise ValueError(f"format {listing.manifest['format']} is not supported")
    if listing.sizes.keys() != set(listing.files.values()) or not all(
        DIGEST_PATTERN.fullmatch(checksum) and type(size) is int and size >= 0
        for checksum, size in listing.sizes.items()
    ):
        raise ValueError("its files do not match its manifest")
    if sum(len(text.encode()) for text in listing.code.values()) > bundles.MAX_CODE_BYTES:
        raise ValueError(f"its code exceeds the limit of {bundles.MAX_CODE_BYTES / 1e6:g} MB")
    max_bytes, max_files = bundles.MAX_BUNDLE_BYTES, bundles.MAX_BUNDLE_FILES
    total_bytes = sum(listing.sizes[checksum] for checksum in listing.files.values())
    if total_bytes > max_bytes or max(len(listing.files), len(listing.code)) > max_files:
        raise ValueError(f"it exceeds the limit of {max_bytes / 1e9:g} GB in {max_files:,} files")


def _check_contents(listing: BundleListing) -> None:
    manifest = listing.manifest
    if Bundle(manifest, {}, {}).digest != listing.digest:
        raise ValueError("its digest does not match")
    strings = (manifest["entry"], manifest["load"] or "", *manifest["requirements"])
    if not all(isinstance(value, str) for value in strings):
        raise ValueError("its manifest is invalid")
    # Hashed as bytes, because an encoding comment changes how Python reads the file.
    digests = {name: bundles.source_digest(text.encode()) for name, text in listing.code.items()}
    if digests != manifest[CODE]:
        raise ValueError("its code does not match its manifest")
    for names in (listing.code, listing.files):
        for name in names:
            is_inside_file = any(str(parent) in names for parent in PurePosixPath(name).parents)
            if is_inside_file or "\0" in name or {"", ".", ".."} & set(name.split("/")):
                raise ValueError(f"path {name!r} is invalid")
