"""The file of a model with code of its own: the code, what it loads, and what it may use."""

from __future__ import annotations

from collections.abc import Mapping
from io import BytesIO
from pathlib import Path, PurePosixPath
from typing import Any
from zipfile import BadZipFile, ZipFile, ZipInfo

import orjson

from tondo.features.errors import DamagedData
from tondo.training.package.own_code.main import ABOUT, CODE

_PARTS = frozenset(
    {"class", "columns", "load_limit", "memory", "paths", "requirements", "time_limit"}
)


def write_archive(about: Mapping[str, Any], files: Mapping[str, Path]) -> bytes:
    """An archive of files by their names in it. The same content always gives the same bytes."""
    content = BytesIO()
    with ZipFile(content, "w") as archive:
        archive.writestr(ZipInfo(ABOUT), orjson.dumps(about))
        for name, file in sorted(files.items()):
            archive.writestr(ZipInfo(name), file.read_bytes())
    return content.getvalue()


def with_about(archive: bytes, **entries: Any) -> bytes:
    """The archive with more entries in the description of its model."""
    content = BytesIO()
    with ZipFile(BytesIO(archive)) as source, ZipFile(content, "w") as target:
        for name in source.namelist():
            data = source.read(name)
            data = orjson.dumps(orjson.loads(data) | entries) if name == ABOUT else data
            target.writestr(ZipInfo(name), data)
    return content.getvalue()


def with_modules(archive: bytes, folder: str, files: Mapping[str, Path]) -> bytes:
    """The archive with one more folder of code, from which its model imports first."""
    with ZipFile(BytesIO(archive)) as source:
        about = orjson.loads(source.read(ABOUT))
    # The model's class gets a new module name, so that it hides none of the new modules.
    module, _, name = about["class"].partition(":")
    entries = {"class": f"tondo_{module}:{name}", "paths": [folder, *about["paths"]]}
    content = BytesIO(with_about(archive, **entries))
    with ZipFile(content, "a") as target:
        target.writestr(ZipInfo(f"{CODE}/tondo_{module}.py"), target.read(f"{CODE}/{module}.py"))
        for path, file in sorted(files.items()):
            target.writestr(ZipInfo(f"{CODE}/{folder}/{path}"), file.read_bytes())
    return content.getvalue()


def read_about(path: Path) -> Mapping[str, Any]:
    """What a model is and may use. Raises DamagedData."""
    try:
        with ZipFile(path) as archive:
            about: Mapping[str, Any] = orjson.loads(archive.read(ABOUT))
            names = map(PurePosixPath, archive.namelist())
    except (BadZipFile, KeyError, OSError, ValueError) as error:
        raise DamagedData(f"{path.name} cannot be read: {error}") from error
    if any(name.is_absolute() or ".." in name.parts for name in names):
        raise DamagedData(f"{path.name} has files that belong elsewhere")
    if missing := sorted(_PARTS - about.keys()):
        raise DamagedData(f"{path.name} does not say its {missing[0]}")
    return about
