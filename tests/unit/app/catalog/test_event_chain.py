"""The catalog's events are chained: whoever alters the record is found out."""

from __future__ import annotations

import sqlite3
from pathlib import Path

import pytest

from tests.support.databases import change
from tondo.app.catalog import event_chain
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.resources import Status, make
from tondo.app.catalog.store import Catalog
from tondo.app.errors import DamagedData
from tondo.features.testing import ManualClock
from tondo.training.gallery.database import Database, SqlConnection


def fill(place: Path | Database) -> None:
    """Writes five events, the last of them a phase."""
    with Catalog(place, ManualClock(1_000_000)) as catalog:
        catalog.write([Put(make("Project", "p", {}), 0), Put(make("Project", "q", {}), 0)], "ann")
        catalog.write([Put(make("Project", "p", {"tier": 1}), 1)], "bob")
        catalog.write([Delete("Project", "q", 1)], "bob")
        catalog.set_status("Project", "p", Status(2, "Steady"))
        assert (catalog.verify().events, catalog.verify().since) == (5, 0)


COPY = "SELECT 6, at, kind, name, action, actor, generation, data, hash, hash FROM events"
TAMPERING = {
    "another actor": ("UPDATE events SET actor = 'ann' WHERE position = 3", "entry 3"),
    "another time": ("UPDATE events SET at = 0 WHERE position = 2", "entry 2"),
    "another content": ("UPDATE events SET data = '{' WHERE position = 3", "entry 3"),
    "a removed event": ("DELETE FROM events WHERE position = 2", "entry 2"),
    "a removed end": ("DELETE FROM events WHERE position = 5", "truncated after entry 4 of 5"),
    "an added event": (f"INSERT INTO events {COPY} WHERE position = 5", "entry 6"),
    "a resource": ("UPDATE resources SET resource = status", "Project/p"),
    "a removed resource": ("DELETE FROM resources", "Project/p"),
}


@pytest.mark.parametrize("how", TAMPERING)
def test_tampering_is_found(database: Database, how: str) -> None:
    """The first row that was changed, removed or added is named."""
    fill(database)
    statement, said = TAMPERING[how]
    assert change(database, statement) == 1
    reader = Catalog(database, ManualClock(), read_only=True)
    with reader, pytest.raises(DamagedData, match=said):
        reader.verify()


def test_a_writer_is_no_tampering(database: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    """What is written during the check is left for the next one."""
    fill(database)
    clock, digests = ManualClock(1_000_000), event_chain._digests
    with Catalog(database, clock) as writer, Catalog(database, clock, read_only=True) as reader:

        def meanwhile(db: SqlConnection) -> dict[str, str]:
            writer.write([Put(make("Project", "new", {}), 0)])
            return digests(db)

        monkeypatch.setattr(event_chain, "_digests", meanwhile)
        assert reader.verify().events == 5
        monkeypatch.undo()
        assert reader.verify().events == 6


def test_events_of_an_earlier_release_are_chained_once(tmp_path: Path) -> None:
    """From then on the record vouches for all events and resources, also for those of before."""
    path = tmp_path / "catalog.db"
    fill(path)
    with sqlite3.connect(path) as db:
        for column in ("previous", "hash"):
            db.execute(f"ALTER TABLE events DROP COLUMN {column}")
        db.execute("PRAGMA user_version = 0")
    db.close()
    with Catalog(path, ManualClock(), read_only=True) as catalog:
        assert (catalog.verify().events, catalog.verify().since) == (5, None)
    for now in (7, 8):
        with Catalog(path, ManualClock(now)) as catalog:
            assert (catalog.verify().events, catalog.verify().since) == (6, 7)
    with sqlite3.connect(path) as db:
        db.execute("UPDATE events SET actor = 'ann' WHERE position = 3")
    db.close()
    with Catalog(path, ManualClock()) as catalog, pytest.raises(DamagedData, match="entry 3"):
        catalog.verify()
