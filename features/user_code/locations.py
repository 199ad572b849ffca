"""Finds bundles by digest: among those captured in this process, or in an installation's store."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from functools import partial
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any

import orjson

from tondo.features.errors import Conflict, DamagedData, NotFound, TondoError, Unavailable

if TYPE_CHECKING:
    from tondo.features.user_code.bundles import Bundle

_STORES_VARIABLE = "_TONDO_CODE_STORES"
_MAX_PASSED_STORES = 16
_CAPTURED: dict[str, list[Bundle]] = {}
_STORES: dict[str, int] = {}
_REGISTRATIONS = count()


def remember_bundle(bundle: Bundle) -> None:
    """Records a bundle that was captured in this process."""
    # Earlier copies are kept, because this one's data files may be in a temporary project.
    copies = (each for each in _CAPTURED.get(bundle.digest, ()) if each.files != bundle.files)
    _CAPTURED[bundle.digest] = [bundle, *filter(_has_files, copies)]


def captured_bundle(digest: str) -> Bundle | None:
    """Returns the bundle with this digest, if it was captured in this process."""
    copies = _CAPTURED.get(digest)
    return next(filter(_has_files, copies), copies[-1]) if copies else None


def _has_files(bundle: Bundle) -> bool:
    return all(map(os.path.isfile, bundle.files.values()))


def register_store(location: str) -> None:
    """Lets this process fetch bundles from the ``CodeStore`` at an absolute path or URL."""
    _STORES[location] = next(_REGISTRATIONS)


def store_variables() -> dict[str, str]:
    """Returns the environment variables that give a child process or job this process's stores."""
    return {_STORES_VARIABLE: orjson.dumps(_store_locations()[:_MAX_PASSED_STORES]).decode()}


def with_stores[Result](task: Callable[..., Result]) -> Callable[..., Result]:
    """Wraps a task, so that it has this process's stores wherever it runs."""
    return partial(_call_with_stores, _store_locations(), task)


def bundle_folder(digest: str) -> Path:
    """Returns the folder of a verified, unpacked bundle, which may take a download.

    Raises NotFound, DamagedData or Unavailable, or Conflict if a captured file has changed.
    """
    from tondo.features.user_code.bundles import DIGEST_PATTERN
    from tondo.features.user_code.unpacking import cached_folder

    if not DIGEST_PATTERN.fullmatch(digest):
        raise missing_bundle_error(digest)
    return cached_folder(digest, partial(_unpack, digest))


def missing_bundle_error(digest: str) -> NotFound:
    """Returns the error for a bundle that no store has."""
    return NotFound(
        f"code bundle {digest[:12]} not found",
        "Apply the project's Python files again, or restore a backup.",
    )


def _unpack(digest: str, folder: Path) -> None:
    from tondo.features.user_code.listings import open_captured
    from tondo.features.user_code.unpacking import unpack_bundle

    errors: list[TondoError] = []
    if bundle := captured_bundle(digest):
        try:
            return unpack_bundle(*open_captured(bundle), folder)
        except (Conflict, DamagedData) as error:  # a store may have the files as they were
            errors.append(error)
    from tondo.features.user_code.store import CodeStore

    for store in map(CodeStore, _store_locations()):
        try:
            if listing := store.listing(digest):
                return unpack_bundle(listing, store.open_file, folder)
        except (DamagedData, Unavailable) as error:
            errors.append(error)
    raise errors[0] if errors else missing_bundle_error(digest)


def _store_locations() -> list[str]:
    """Returns the known stores, the most recently used first."""
    inherited_locations = orjson.loads(os.environ.get(_STORES_VARIABLE, "[]"))
    locations = sorted(_STORES.copy(), key=_STORES.__getitem__, reverse=True)
    return list(dict.fromkeys([*locations, *inherited_locations]))


def _call_with_stores[Result](
    locations: Sequence[str], task: Callable[..., Result], /, *arguments: Any, **options: Any
) -> Result:
    for location in reversed(locations):
        register_store(location)
    return task(*arguments, **options)
