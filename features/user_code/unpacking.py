"""This machine's cache of unpacked bundles. Bundles share equal data files through hard links."""

from __future__ import annotations

import os
import shutil
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import orjson

from tondo.features.system.file_locks import PinnedPaths, file_lock
from tondo.features.system.files import cache_folder, storage
from tondo.features.system.privacy import make_private
from tondo.features.user_code.bundles import CODE, FILES, MANIFEST
from tondo.features.user_code.listings import BundleListing, FileOpener

_SEALED_AT = 946_684_800
"""The modification time of every verified file. Any other time means that it was written to."""
_UNUSED_S = 14 * 86_400
_pins = PinnedPaths(128)


def cached_folder(digest: str, unpack: Callable[[Path], None]) -> Path:
    """Returns a bundle's folder, calling ``unpack`` to create it unless it is there and intact."""
    root = cache_folder("code").absolute()
    with storage(root, "code cache"):
        folder = _writable_root(root) / digest
        with file_lock(folder.with_suffix(".lock")):  # the processes of a node share one download
            if not _is_intact(folder):
                unpack(folder)
                _evict_unused(folder.parent)
            _pins.pin(folder)
    return folder


def unpack_bundle(listing: BundleListing, open_file: FileOpener, folder: Path) -> None:
    """Creates or replaces a bundle's folder. Raises DamagedData if a file is not as listed."""
    contents = {f"{CODE}/{name}": text.encode() for name, text in listing.code.items()}
    contents[MANIFEST] = orjson.dumps(listing.manifest, option=orjson.OPT_SORT_KEYS)
    with tempfile.TemporaryDirectory(prefix=".new-", dir=folder.parent) as scratch:
        new_folder = Path(scratch, "new")
        (new_folder / FILES).mkdir(parents=True)
        for name, content in contents.items():
            path = new_folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
            _seal(path)
        for name, checksum in listing.files.items():
            path, shared_copy = new_folder / FILES / name, folder.parent / f"{checksum}.file"
            path.parent.mkdir(parents=True, exist_ok=True)
            with suppress(OSError):  # no copy yet, or no hard links on this file system
                if _is_sealed(shared_copy):
                    os.link(shared_copy, path)
                    continue
                shared_copy.unlink()
            with path.open("xb") as file:
                listing.copy_file(checksum, open_file, file.write)
            _seal(path)
            with suppress(OSError):
                os.link(path, shared_copy)
        with suppress(FileNotFoundError):
            folder.rename(Path(scratch, "old"))
        new_folder.rename(folder)


def remove_unpacked(digest: str) -> None:
    """Removes this machine's copy of a bundle, even if it is in use."""
    root = _writable_root(cache_folder("code").absolute())
    with file_lock(root / f"{digest}.lock"):
        shutil.rmtree(root / digest, ignore_errors=True)
        _evict_unused(root)


def _writable_root(root: Path) -> Path:
    """Creates the cache. Falls back to the temporary folder, as containers may have no home."""
    with suppress(OSError):
        root.mkdir(mode=0o700, parents=True, exist_ok=True)
        if os.access(root, os.W_OK):
            return root
    root = Path(tempfile.gettempdir(), f"tondo-code-{os.getuid()}")
    root.mkdir(mode=0o700, exist_ok=True)
    if root.lstat().st_uid != os.getuid():
        raise PermissionError(f"{root} belongs to another user")
    make_private(root)
    return root


def _seal(file: Path) -> None:
    with file.open("rb") as stream:
        os.fsync(stream.fileno())  # or a power failure could leave it sealed but empty
    file.chmod(0o444)
    os.utime(file, (_SEALED_AT, _SEALED_AT))


def _is_sealed(file: Path) -> bool:
    return file.stat().st_mtime == _SEALED_AT


def _is_intact(folder: Path) -> bool:
    with suppress(OSError):
        if _is_sealed(folder / MANIFEST):
            manifest = orjson.loads((folder / MANIFEST).read_bytes())
            paths = (folder / part / name for part in (CODE, FILES) for name in manifest[part])
            return (folder / FILES).is_dir() and all(map(_is_sealed, paths))
    return False


def _evict_unused(root: Path) -> None:
    for folder in root.glob("*/"):
        with suppress(OSError):  # in use, or removed by another process
            if folder.stat().st_mtime < time.time() - _UNUSED_S:
                _evict(folder)
    for file in root.glob("*.file"):
        with suppress(OSError):
            if file.stat().st_nlink == 1:
                file.unlink()


def _evict(folder: Path) -> None:
    with (
        file_lock(folder.with_suffix(".lock"), wait=False),
        file_lock(folder, wait=False, create=False),
    ):
        shutil.rmtree(folder)
