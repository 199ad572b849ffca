"""Locates a lake, and detects whether it was moved or copied.

Every command checks this first, so it takes one query and does not import Iceberg.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from tondo.features.system.keyring import Keyring

CATALOG_FILE = "catalog.db"


def _always_writable() -> None:
    pass


@dataclass(frozen=True, slots=True)
class LakeLocation:
    """The locations of a lake's tables, catalog and locks.

    By default, all are in ``folder``. If ``storage`` (an object storage URL) is set, the tables are
    stored there. If ``database`` (a PostgreSQL SQLAlchemy URI) is set, it holds the catalog and
    locks. ``check_writable`` raises if this process may no longer change the lake; it must be
    picklable, because Ray tasks get the location. ``keyring`` has the secrets for erased keys.
    """

    folder: Path
    storage: str = ""
    database: str = ""
    check_writable: Callable[[], None] = field(default=_always_writable, compare=False, repr=False)
    keyring: Keyring = field(default_factory=Keyring, compare=False, repr=False)

    @classmethod
    def coerce(cls, place: str | Path | LakeLocation) -> LakeLocation:
        """Converts a folder path to a lake location, or returns a location unchanged."""
        return place if isinstance(place, LakeLocation) else cls(Path(place).absolute())

    @property
    def tables(self) -> str:
        """The root URL under which tables are stored."""
        return self.storage.rstrip("/") or f"file://{self.folder}"


def previous_locations(lake: LakeLocation) -> set[str]:
    """Reads a moved lake's old root locations from its SQLite catalog."""
    if lake.database or not (lake.folder / CATALOG_FILE).exists():
        return set()
    with closing(sqlite3.connect(lake.folder / CATALOG_FILE, timeout=30)) as catalog:
        try:
            query = "SELECT metadata_location FROM iceberg_tables"
            return extract_previous_locations(
                lake, [location for (location,) in catalog.execute(query)]
            )
        except sqlite3.OperationalError as error:
            if "no such table" in str(error):  # another process is creating it
                return set()
            raise


def extract_previous_locations(lake: LakeLocation, metadata_paths: Iterable[str]) -> set[str]:
    """Extracts a moved lake's old root locations from metadata paths."""
    return {
        old_root for location in metadata_paths if (old_root := previous_location(lake, location))
    }


def previous_location(lake: LakeLocation, metadata_path: str) -> str | None:
    """Derives the lake's previous location from a table's recorded metadata path.

    Returns None if the table is missing from the current location, or if both paths refer to the
    same folder, since both may be in use.
    """
    if metadata_path.startswith(f"{lake.tables}/"):
        return None
    old_root, *table = metadata_path.rsplit("/", 4)[:3]
    is_present = _folder_exists("/".join([lake.tables, *table]))
    return old_root if is_present and not _is_same_folder(old_root, lake.tables) else None


def _folder_exists(folder: str) -> bool:
    if folder.startswith("file://"):
        return Path(folder.removeprefix("file://")).exists()
    from pyarrow.fs import FileType

    from tondo.features.system.lake_files import resolve_file_system

    files, path = resolve_file_system(folder)
    return bool(files.get_file_info(path).type != FileType.NotFound)


def _is_same_folder(left: str, right: str) -> bool:
    try:
        return Path(left.removeprefix("file://")).samefile(right.removeprefix("file://"))
    except OSError:
        return False
