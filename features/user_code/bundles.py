"""Bundles: source code, data files and pinned requirements, identified by a digest.

An unpacked bundle has ``manifest.json``, ``code/`` for the import path, and ``files/``. The
manifest lists the digest of every other member, and its own SHA-256 is the bundle's digest.
"""

from __future__ import annotations

import ast
import hashlib
import re
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from pathlib import Path, PurePosixPath
from typing import Any
from zipfile import BadZipFile, ZipFile, ZipInfo

import orjson

from tondo.features.errors import Conflict, DamagedData

FORMAT = 1
MANIFEST, CODE, FILES = "manifest.json", "code", "files"
MAX_BUNDLE_BYTES, MAX_BUNDLE_FILES, MAX_CODE_BYTES = 2_000_000_000, 10_000, 2_000_000
DIGEST_PATTERN = re.compile(r"[0-9a-f]{64}")


@dataclass(frozen=True)
class Bundle:
    """Code that was captured in this process. Its data files stay in place until it is written.

    Attributes:
        code: Source text by path within ``code/``.
        files: Local files by path within ``files/``.
        imports: The top-level names of the libraries that the code imports.
    """

    manifest: Mapping[str, Any]
    code: Mapping[str, str]
    files: Mapping[str, Path]
    imports: frozenset[str] = frozenset()

    @cached_property
    def digest(self) -> str:
        """The SHA-256 of the manifest, in hex."""
        return hashlib.sha256(_manifest_bytes(self.manifest)).hexdigest()

    def write_archive(self, path: Path) -> None:
        """Writes the bundle as a ZIP file. Raises Conflict if a data file has changed."""
        self._check_files()
        with ZipFile(path, "w") as archive:
            archive.writestr(ZipInfo(MANIFEST), _manifest_bytes(self.manifest))
            for name, text in sorted(self.code.items()):
                archive.writestr(ZipInfo(f"{CODE}/{name}"), text)
            for name, file in sorted(self.files.items()):
                member = ZipInfo(f"{FILES}/{name}")
                with file.open("rb") as source, archive.open(member, "w") as target:
                    shutil.copyfileobj(source, target)
        self._check_files()

    def _check_files(self) -> None:
        for name, file in self.files.items():
            if not file.is_file() or file_digest(file) != self.manifest[FILES][name]:
                raise Conflict(
                    f"{file} has changed since the definition that uses it was created",
                    "Run the code that creates the definition again.",
                )


def build_manifest(
    entry: str,
    load: str | None,
    requirements: Sequence[str],
    code: Mapping[str, str],
    files: Mapping[str, Path],
) -> dict[str, Any]:
    """Builds a manifest. ``entry`` and ``load`` have the form ``module:name``."""
    return {
        "format": FORMAT,
        "entry": entry,
        "load": load,
        "requirements": sorted(set(requirements)),
        CODE: {name: source_digest(text) for name, text in code.items()},
        FILES: {name: file_digest(file) for name, file in files.items()},
    }


def _manifest_bytes(manifest: Mapping[str, Any]) -> bytes:
    return orjson.dumps(manifest, option=orjson.OPT_SORT_KEYS)


def source_digest(source: str | bytes) -> str:
    """Hashes Python source, ignoring comments, formatting and the version of Python."""
    return hashlib.sha256(ascii(_canonical(ast.parse(source))).encode()).hexdigest()


def _canonical(node: Any) -> Any:
    if isinstance(node, ast.Constant):
        return node.value
    if isinstance(node, ast.JoinedStr):  # some versions of Python add empty parts
        return "JoinedStr", [part for part in _canonical(node.values) if part != ""]
    if isinstance(node, ast.AST):
        # Unused fields are left out, because new versions of Python add some.
        fields = [(k, v) for k, v in ast.iter_fields(node) if v is not None and v != []]
        return type(node).__name__, [(name, _canonical(value)) for name, value in fields]
    if isinstance(node, list):
        return [() if item is None else _canonical(item) for item in node]
    return node


def file_digest(file: Path) -> str:
    """Returns a file's SHA-256. A large file is read again only if it was modified."""
    status = file.stat()
    version = status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
    # A small file can be rewritten within the resolution of its timestamps.
    hash_file = _hash_file if status.st_size > 1_000_000 else _hash_file.__wrapped__
    return hash_file(file, version)


@lru_cache(1_024)
def _hash_file(file: Path, version: tuple[int, ...]) -> str:
    with file.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()


def verify_archive(path: Path, digest: str) -> dict[str, Any]:
    """Returns an archive's manifest. Raises DamagedData unless its contents have this digest."""
    try:
        with ZipFile(path) as archive:
            return _verify(archive, digest)
    except (BadZipFile, KeyError, RecursionError, SyntaxError, TypeError, ValueError) as error:
        raise DamagedData(
            f"cannot read the code bundle {digest[:12]}: {error}",
            "Apply the project again, with the platform's versions of Python and Tondo.",
        ) from None


def _verify(archive: ZipFile, digest: str) -> dict[str, Any]:
    sizes = {member.filename: member.file_size for member in archive.infolist()}
    data_bytes = sum(size for name, size in sizes.items() if name.startswith(f"{FILES}/"))
    if data_bytes > MAX_BUNDLE_BYTES or sum(sizes.values()) - data_bytes > 4 * MAX_CODE_BYTES:
        raise ValueError("it is too large")
    content = archive.read(MANIFEST)
    if hashlib.sha256(content).hexdigest() != digest:
        raise ValueError("its digest does not match")
    manifest: dict[str, Any] = orjson.loads(content)
    if manifest["format"] != FORMAT:
        raise ValueError(f"format {manifest['format']} is not supported")
    expected = {
        f"{part}/{name}": manifest[part][name] for part in (CODE, FILES) for name in manifest[part]
    }
    if sorted(archive.namelist()) != sorted((MANIFEST, *expected)):
        raise ValueError("its files do not match its manifest")
    for name, expected_digest in expected.items():
        if ".." in PurePosixPath(name).parts or _member_digest(archive, name) != expected_digest:
            raise ValueError(f"{name} is damaged")
    return manifest


def _member_digest(archive: ZipFile, name: str) -> str:
    if name.startswith(f"{CODE}/"):
        return source_digest(archive.read(name))
    checksum = hashlib.sha256()
    with archive.open(name) as stream:
        while chunk := stream.read(1 << 20):
            checksum.update(chunk)
    return checksum.hexdigest()


def unpack_archive(path: Path, digest: str, folder: Path) -> None:
    """Verifies an archive, and creates ``folder`` with its contents atomically."""
    verify_archive(path, digest)
    folder.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".new-", dir=folder.parent) as scratch:
        staging_folder = Path(scratch, "bundle")
        (staging_folder / FILES).mkdir(parents=True)
        with ZipFile(path) as archive:
            for name in archive.namelist():
                Path(archive.extract(name, staging_folder)).chmod(0o444)
        try:
            staging_folder.rename(folder)
        except OSError:  # another process was faster
            if not folder.exists():
                raise
