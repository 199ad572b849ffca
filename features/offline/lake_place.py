"""Where a lake is, and whether it was moved or copied since its catalog was written.

Every command checks this first, so it takes one query and does not import Iceberg.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

CATALOG = "catalog.db"


@dataclass(frozen=True, slots=True)
class LakePlace:
    """Where the parts of a lake are.

    ``folder`` has the SQLite catalog, the locks and the tables. The tables are elsewhere with
    ``storage``, the URL of a folder in an object storage; catalog and locks are with ``database``,
    an SQLAlchemy URI of PostgreSQL.
    """

    folder: Path
    storage: str = ""
    database: str = ""

    @classmethod
    def of(cls, place: str | Path | LakePlace) -> LakePlace:
        """A place, or the folder that has all parts."""
        return place if isinstance(place, LakePlace) else cls(Path(place).absolute())

    @property
    def tables(self) -> str:
        """The location of the folder with the tables."""
        return self.storage.rstrip("/") or f"file://{self.folder}"


def former_places(place: LakePlace) -> set[str]:
    """The locations that the tables had before they were moved, from the SQLite catalog."""
    if place.database or not (place.folder / CATALOG).exists():
        return set()
    with closing(sqlite3.connect(place.folder / CATALOG, timeout=30)) as catalog:
        try:
            query = "SELECT metadata_location FROM iceberg_tables"
            return former_of(place, [location for (location,) in catalog.execute(query)])
        except sqlite3.OperationalError as error:
            if "no such table" in str(error):  # another process is creating it
                return set()
            raise


def former_of(place: LakePlace, recorded: Iterable[str]) -> set[str]:
    """The former locations of tables whose recorded metadata files are not where the lake is."""
    return {former for location in recorded if (former := former_place(place, location))}


def former_place(place: LakePlace, recorded: str) -> str | None:
    """The former location of all tables, from that of one's metadata file.

    None if the table is not in the present one, or if both are the same folder under two names,
    since both may be in use.
    """
    if recorded.startswith(f"{place.tables}/"):
        return None
    former, *table = recorded.rsplit("/", 4)[:3]
    is_present = _exists("/".join([place.tables, *table]))
    return former if is_present and not _same(former, place.tables) else None


def _exists(folder: str) -> bool:
    if folder.startswith("file://"):
        return Path(folder.removeprefix("file://")).exists()
    from pyarrow.fs import FileType

    from tondo.features.system.lake_files import file_system

    files, path = file_system(folder)
    return bool(files.get_file_info(path).type != FileType.NotFound)


def _same(one: str, other: str) -> bool:
    try:
        return Path(one.removeprefix("file://")).samefile(other.removeprefix("file://"))
    except OSError:
        return False
