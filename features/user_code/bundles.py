"""Bundles: source code, data files and pinned requirements, identified by a digest.

An unpacked bundle has ``manifest.json``, ``code/`` for the import path, and ``files/``. The
manifest lists the digest of every other member, and its own SHA-256 is the bundle's digest.
"""

from __future__ import annotations

import ast
import hashlib
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from pathlib import Path
from typing import Any

import orjson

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
    """

    manifest: Mapping[str, Any]
    code: Mapping[str, str]
    files: Mapping[str, Path]

    @cached_property
    def digest(self) -> str:
        """The SHA-256 of the manifest, in hex."""
        return hashlib.sha256(_manifest_bytes(self.manifest)).hexdigest()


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


@lru_cache(128)  # the bundles of a project's models share its modules
def source_digest(source: str | bytes) -> str:
    """Hashes Python source, ignoring comments, formatting and the version of Python."""
    return syntax_digest(ast.parse(source))


def syntax_digest(node: ast.AST) -> str:
    """Hashes a syntax tree, with the same result in every version of Python."""
    return hashlib.sha256(ascii(_canonical(node)).encode()).hexdigest()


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
    return hash_file(file.resolve(), version)


@lru_cache(1_024)
def _hash_file(file: Path, version: tuple[int, ...]) -> str:
    with file.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()
