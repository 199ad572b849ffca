"""The export format for model versions: a signed record and its artifacts."""

from __future__ import annotations

import shutil
import zipfile
import zlib
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path, PurePosixPath
from typing import Any, NotRequired, TypedDict

import orjson

from tondo.app.access.signing import Signature, sign
from tondo.app.errors import BadInput, DamagedData, TondoError
from tondo.training.package.digest import list_files, tree_digest

BUNDLE_FORMAT_VERSION = 1
CODE_FOLDER, _FORMAT_WITH_CODE = "code", 2
"""The artifact with the features' Python functions, and the format of files that have it."""
FEATURES_FILE, _FORMAT_WITH_FEATURES = "features.db", 3
"""The artifact with online features, and the format of files that have it."""
MAX_BUNDLE_BYTES = 20_000_000_000
"""The maximum uncompressed size of a bundle, which limits the disk space for extraction."""
_COPY_BYTES = 8 << 20
"""Large, because a thread waits for the interpreter lock again after each chunk."""
_MAX_RECORD_BYTES = 50_000_000
_RECORD_FILE, _SIGNATURE_FILE = "tondo-version.json", "signature.json"
_SIGNATURE_PREFIX = b"tondo model version\n"
"""A prefix of the signed data, so the signature cannot be reused for another purpose."""
_BUNDLE_SUFFIX = ".tondo"
"""The recommended file extension for bundles."""
_ZIP_MAGIC = b"PK\x03\x04"
_REEXPORT_HINT = "Export the version again, and compare the files' checksums after copying."
_COMPRESSION_METHODS = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)
_CORRUPTION_ERRORS = (zipfile.BadZipFile, zlib.error, EOFError, KeyError, RuntimeError, ValueError)


class ServedAs(TypedDict):
    """A name under which a version is deployed, with its part, policy and project."""

    name: str
    part: str
    policy: dict[str, Any]
    project: str


class ServingRecord(TypedDict):
    """How to serve a file with features, which were current at ``exported_at`` (UTC µs).

    ``freshness`` has each view's ``ViewFreshness``, and ``time_column`` is that of the training
    rows. Earlier releases omit both.
    """

    exported_at: int
    models: list[ServedAs]
    freshness: NotRequired[dict[str, Any]]
    time_column: NotRequired[str]


class BundleRecord(TypedDict):
    """A serialized model version. ``held`` is the reason it failed its gates, if it did."""

    version: dict[str, Any]
    held: str
    serving: NotRequired[ServingRecord]


class _SignedRecord(BundleRecord):
    format: int
    files: dict[str, int]
    digests: NotRequired[dict[str, str]]


@dataclass(frozen=True, slots=True)
class Bundle:
    """An exported file with a valid signature; ``record`` is the signed content."""

    record: _SignedRecord
    signer: str
    _archive: zipfile.ZipFile

    def extract(self, folder: Path, *, with_features: bool = False) -> None:
        """Extracts only the files listed in the record into an empty folder.

        Raises DamagedData if they differ from the digests in the record. Files without features
        have only the digests of their version, which the caller must check.
        """
        skipped = () if with_features else (FEATURES_FILE,)
        sizes = {name: size for name, size in self.record["files"].items() if name not in skipped}
        if sum(sizes.values()) > MAX_BUNDLE_BYTES:
            raise BadInput(f"the uncompressed size exceeds {MAX_BUNDLE_BYTES / 1e9:.0f} GB")
        for name, size in sizes.items():
            if not _is_safe_path(name) or self._archive.getinfo(name).file_size != size:
                raise DamagedData(f"entry {name!r} does not match the signed manifest")
            path = folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            with self._archive.open(name) as source, path.open("xb") as target:
                shutil.copyfileobj(source, target, _COPY_BYTES)
        for name, digest in self.record.get("digests", {}).items():
            if name not in skipped:
                check_digest(folder, name, digest)


def check_digest(folder: Path, name: str, digest: str) -> None:
    """Raises DamagedData if an extracted artifact is missing or has another digest."""
    if not (folder / name).exists() or tree_digest(folder / name) != digest:
        raise DamagedData(f"the {name} does not match its signed digest", _REEXPORT_HINT)


def is_bundle(file: Path) -> bool:
    """Detects a bundle by its extension or content. Corrupt bundles also match."""
    if file.suffix == _BUNDLE_SUFFIX:
        return True
    if not file.is_file():
        return False
    try:
        with zipfile.ZipFile(file) as archive:
            return _RECORD_FILE in archive.namelist()
    except _CORRUPTION_ERRORS:
        with file.open("rb") as stream:
            return stream.read(len(_ZIP_MAGIC)) == _ZIP_MAGIC


def write_bundle(
    file: Path, record: BundleRecord, artifacts: Mapping[str, Path], key_file: Path
) -> str:
    """Writes a bundle and signs it with the private key in the file ``key_file``.

    The record must contain the digests of the artifacts. Returns the public key.
    """
    files = dict[str, Path]()
    for name, artifact in artifacts.items():
        if artifact.is_file():
            files[name] = artifact
        else:
            paths = list_files(artifact)
            files |= {f"{name}/{path.relative_to(artifact).as_posix()}": path for path in paths}
    sizes = {name: path.stat().st_size for name, path in files.items()}
    if sum(sizes.values()) > MAX_BUNDLE_BYTES:
        raise BadInput(
            f"the export would exceed {MAX_BUNDLE_BYTES / 1e9:.0f} GB when unpacked",
            "Pass a table of keys to --features, or use tondo serve --follow.",
        )
    fields = {"format": _format_for(files), **record, "files": sizes}
    if FEATURES_FILE in artifacts:
        fields["digests"] = {name: tree_digest(path) for name, path in artifacts.items()}
    content = orjson.dumps(fields)
    signature = sign(key_file, _SIGNATURE_PREFIX + content)
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr(_RECORD_FILE, content)
        archive.writestr(_SIGNATURE_FILE, orjson.dumps(asdict(signature)))
        for name, path in files.items():
            archive.write(path, name, compresslevel=1 if name == FEATURES_FILE else None)
    return signature.key


@contextmanager
def open_bundle(file: Path) -> Iterator[Bundle]:
    """Opens a bundle and verifies its signature. The caller must check that the signer is trusted.

    Raises BadInput if the file is unsigned, or DamagedData if it was modified. The file name is
    added to error messages, including errors raised in the ``with`` block.
    """
    try:
        with zipfile.ZipFile(file) as archive:
            yield _verify_bundle(archive)
    except TondoError as error:
        raise type(error)(f"{file.name} was rejected: {error.what}", error.hint) from None
    except _CORRUPTION_ERRORS as error:
        raise DamagedData(
            f"{file.name} was rejected: the file is corrupt ({error})", _REEXPORT_HINT
        ) from None


def _verify_bundle(archive: zipfile.ZipFile) -> Bundle:
    if any(entry.compress_type not in _COMPRESSION_METHODS for entry in archive.infolist()):
        raise DamagedData("unsupported compression method", _REEXPORT_HINT)
    if _SIGNATURE_FILE not in archive.namelist():
        raise BadInput("the file is not signed", "Create the file with tondo models export.")
    content = _read_entry(archive, _RECORD_FILE)
    try:
        signature = Signature(**orjson.loads(_read_entry(archive, _SIGNATURE_FILE)))
        is_signature_valid = signature.is_valid_for(_SIGNATURE_PREFIX + content)
    except TypeError, ValueError:
        is_signature_valid = False
    if not is_signature_valid:
        raise DamagedData("the file was altered after it was signed", _REEXPORT_HINT)
    record: _SignedRecord = orjson.loads(content)
    expected_format = _format_for(record.get("files", {}))
    if record["format"] != expected_format:
        raise BadInput(
            f"unsupported format {record['format']}, expected {expected_format}",
            "Upgrade Tondo.",
        )
    return Bundle(record, signature.key, archive)


def _format_for(files: Collection[str]) -> int:
    """Returns the oldest format that can hold these files, so that older releases read it."""
    if FEATURES_FILE in files:
        return _FORMAT_WITH_FEATURES
    has_code = any(name.startswith(f"{CODE_FOLDER}/") for name in files)
    return _FORMAT_WITH_CODE if has_code else BUNDLE_FORMAT_VERSION


def _read_entry(archive: zipfile.ZipFile, name: str) -> bytes:
    if archive.getinfo(name).file_size > _MAX_RECORD_BYTES:
        raise BadInput(f"archive entry {name} is larger than {_MAX_RECORD_BYTES / 1e6:.0f} MB")
    return archive.read(name)


def _is_safe_path(name: str) -> bool:
    """Returns whether a path is relative, normalized and free of directory traversal."""
    path = PurePosixPath(name)
    is_normalized = path.as_posix() == name and bool(path.parts)
    return is_normalized and not path.is_absolute() and ".." not in path.parts
