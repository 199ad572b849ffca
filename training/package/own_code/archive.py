"""Reads and writes a custom-code model's archive: its code, data files and limits."""

from __future__ import annotations

from collections.abc import Mapping
from io import BytesIO
from pathlib import Path, PurePosixPath
from typing import Any
from zipfile import BadZipFile, ZipFile, ZipInfo

import orjson

from tondo.features.errors import DamagedData
from tondo.training.package.own_code.main import CODE, FILES, METADATA_FILE

_REQUIRED_FIELDS = frozenset(
    {"class", "columns", "load_limit", "memory", "paths", "requirements", "time_limit"}
)


def write_archive(metadata: Mapping[str, Any], files: Mapping[str, Path]) -> bytes:
    """Builds a reproducible ZIP archive from metadata and a mapping of names to files."""
    content = BytesIO()
    with ZipFile(content, "w") as archive:
        archive.writestr(ZipInfo(METADATA_FILE), orjson.dumps(metadata))
        for name, file in sorted(files.items()):
            archive.writestr(ZipInfo(name), file.read_bytes())
    return content.getvalue()


def with_metadata(archive: bytes, **entries: Any) -> bytes:
    """Returns a copy of the archive with additional metadata entries. ``...`` removes one."""
    content = BytesIO()
    with ZipFile(BytesIO(archive)) as source, ZipFile(content, "w") as target:
        for name in source.namelist():
            data = source.read(name)
            if name == METADATA_FILE:
                metadata = orjson.loads(data) | entries
                data = orjson.dumps({k: value for k, value in metadata.items() if value is not ...})
            target.writestr(ZipInfo(name), data)
    return content.getvalue()


def with_modules(archive: bytes, folder: str, files: Mapping[str, Path]) -> bytes:
    """Returns a copy of the archive with a code folder prepended to its import path."""
    with ZipFile(BytesIO(archive)) as source:
        metadata = orjson.loads(source.read(METADATA_FILE))
    # The model's class gets a new module name, so that it shadows none of the new modules.
    module, _, name = metadata["class"].partition(":")
    entries = {"class": f"tondo_{module}:{name}", "paths": [folder, *metadata["paths"]]}
    content = BytesIO(with_metadata(archive, **entries))
    with ZipFile(content, "a") as target:
        target.writestr(ZipInfo(f"{CODE}/tondo_{module}.py"), target.read(f"{CODE}/{module}.py"))
        for path, file in sorted(files.items()):
            target.writestr(ZipInfo(f"{CODE}/{folder}/{path}"), file.read_bytes())
    return content.getvalue()


def read_metadata(path: Path) -> Mapping[str, Any]:
    """Reads an archive's metadata. Raises DamagedData if the archive is invalid."""
    try:
        with ZipFile(path) as archive:
            metadata: Mapping[str, Any] = orjson.loads(archive.read(METADATA_FILE))
            names = map(PurePosixPath, archive.namelist())
    except (BadZipFile, KeyError, OSError, ValueError) as error:
        raise DamagedData(f"{path.name} cannot be read: {error}") from error
    if any(name.is_absolute() or ".." in name.parts for name in names):
        raise DamagedData(f"{path.name} contains paths outside the archive")
    if missing_fields := sorted(_REQUIRED_FIELDS - metadata.keys()):
        raise DamagedData(f"{path.name} is missing the metadata field {missing_fields[0]}")
    return metadata


def read_data_file(path: Path, name: str) -> bytes:
    """Reads one of the files that a class loads. Raises DamagedData if it is missing."""
    try:
        with ZipFile(path) as archive:
            return archive.read(f"{FILES}/{name}")
    except (BadZipFile, KeyError, OSError) as error:
        raise DamagedData(f"{path.name} cannot be read: {error}") from error
