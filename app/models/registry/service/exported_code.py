"""Carries the Python functions of a model's features in its export file."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import orjson

from tondo.app.access.roles import Identity
from tondo.app.errors import DamagedData
from tondo.app.installation.audit_log.record import try_record_change
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.registry.service.bundle import CODE_FOLDER
from tondo.app.projects.user_code import (
    FUNCTION,
    CodeAccess,
    CodeReference,
    copy_bundles,
    find_code,
    lock_code_store,
    summarize_code,
)
from tondo.features.user_code.store import CodeStore


def export_code(platform: MetadataStores, package: Path, scratch: Path) -> dict[str, Path]:
    """Copies a package's functions into ``scratch``, and returns the artifacts to export."""
    folder, functions = scratch / CODE_FOLDER, _functions(_read_manifests(package))
    if not functions:
        return {}
    copy_bundles(platform.code_store(), CodeStore(str(folder)), {each.digest for each in functions})
    return {CODE_FOLDER: folder}


@contextmanager
def importing_code(
    platform: Platform, caller: Identity, project: str, family: str, folder: Path
) -> Iterator[None]:
    """Checks the code in an extracted export, and stores it if the block succeeds.

    Raises Forbidden if the code is new to the project and the caller may not upload code.
    """
    manifests, access = _read_manifests(folder / "package"), CodeAccess(platform, caller)
    access.authorize(f"model {family}", find_code(manifests, access.is_applied_definition), project)
    functions, source = _functions(manifests), CodeStore(str(folder / CODE_FOLDER))
    for function in functions:
        if not source.has(function.digest):
            message = f"the code of {function.label} is missing or damaged"
            raise DamagedData(message, "Export the version again.")
    checksums = set[str]()
    for listing in filter(None, (source.listing(each.digest) for each in functions)):
        # The copy below skips files that are already stored, perhaps by another project.
        for checksum in listing.sizes.keys() - checksums:
            listing.copy_file(checksum, source.open_file, lambda _: None)
            checksums.add(checksum)
    yield
    if functions:
        with lock_code_store(platform.home):
            copy_bundles(source, platform.code_store(), {each.digest for each in functions})
        try_record_change(platform, "", family, "import code", summarize_code(functions))


def _read_manifests(package: Path) -> list[Any]:
    """Reads the manifests of a package and of its parts, which can be served separately."""
    return [orjson.loads(file.read_bytes()) for file in sorted(package.rglob("manifest.json"))]


def _functions(manifests: list[Any]) -> list[CodeReference]:
    """Returns the code that serving runs. It reads derived tables, but does not compute them."""
    return [reference for reference in find_code(manifests) if reference.kind == FUNCTION]
