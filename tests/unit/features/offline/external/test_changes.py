"""Tests how changes to external tables are detected, and which files a refresh reads."""

import os
import shutil
import string
import struct
from dataclasses import replace

import orjson
import pyarrow as pa
import pytest
from pyiceberg.types import DoubleType

from tests.support.features.changing_tables import CHANGING_TABLES
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.data.features.service.materializing import materialize_with_older_versions
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features import Entity, FeatureView, Query, Source, col, count, days
from tondo.features import sum as total
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.errors import BadInput, Conflict, Unavailable
from tondo.features.findings.results import read_findings
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.loading.incremental import tail_recipe
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.store import TailSummary
from tondo.features.online.view_ids import view_id
from tondo.features.values.keys import key_bytes

START, KEYS = days(20_000), ["a", "São 100%", "c"]
CUT = START + days(10)


def events(*ids, day=0):
    times = pa.array([START + day * days(1) + n for n in ids], pa.timestamp("us", "UTC"))
    keys = [KEYS[n % 3] for n in ids]
    return pa.table({"id": ids, "k": keys, "x": [n + 0.5 for n in ids], "ts": times})


class Shop:
    """Nine events in two commits, which are online."""

    def __init__(self, kind, folder, event_id=None, **options):
        self.table = CHANGING_TABLES[kind](folder, events(0).schema, **options)
        self.table.append(events(*range(6)))
        self.table.append(events(6, 7, 8))
        schema = {"id": int, "k": str, "x": float, "ts": "time"}
        source = Source("s", at=self.table.at, event_time="ts", event_id=event_id, schema=schema)
        features = {"x": total(col("x")), "n": count().where(col("k") == "a").over(days(30))}
        self.view = FeatureView("v", entity=Entity("k", key="k"), source=source, features=features)
        self.lake, self.store = MemoryLake(), MemoryStore()
        self.events = open_external(source, self.lake)
        self.refresh()

    def has_new_data(self):
        return self.events.has_new_data(self.snapshot, self.bookmark)

    def refresh(self, **options):
        """Returns the number of updated entities or the reason, and compares with a first load."""
        reference, keys = MemoryStore(), [(view_id(self.view), key_bytes([k])) for k in KEYS]
        materialize(self.view, self.lake, reference, CUT, now=CUT)
        outcome = materialize(self.view, self.lake, self.store, CUT, now=CUT, **options)
        expected = [cells.tail for cells in reference.read(keys, CUT)]
        assert [cells.tail for cells in self.store.read(keys, CUT)] == expected
        self.snapshot = outcome.version.snapshot
        self.bookmark = self.events.bookmark(self.snapshot)
        return outcome.full_load_reason or outcome.updated_keys


def test_a_version_from_a_release_without_bookmarks_is_loaded_in_full_once(tmp_path):
    shop = Shop("parquet", tmp_path)
    (version,) = shop.store.versions(view_id(shop.view))
    shop.store.publish(version, TailSummary(9, 0, tail_recipe(shop.view)))
    shop.table.append(events(9))
    assert shop.refresh() == "the current version was written by an earlier release"
    shop.table.append(events(10))
    assert shop.refresh() == 1


def destroy_data_files(folder):
    for path in (*folder.rglob("*.parquet"), *folder.rglob("*.orc")):
        status = path.stat()
        path.write_bytes(bytes(status.st_size))
        os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["iceberg", "delta", "parquet", "orc"])
def test_the_command_does_not_read_old_files_again(kind, tmp_path):
    has_statistics = kind in ("iceberg", "delta")
    shop = Shop(kind, tmp_path / "table", event_id="id" if has_statistics else None)
    platform = Platform(load_settings(None, {"TONDO_HOME": str(tmp_path / "home")}))
    with platform.catalog_writer("test") as catalog:
        definitions = (shop.view.entity, shop.view.source, shop.view)
        catalog.write([Put(resource_from_definition(each), 0) for each in definitions])

    def run(day, **options):
        cut = START + days(day)
        result = materialize_with_older_versions(platform, "v", cut, lambda *_: None, **options)
        assert [finding.code for finding in read_findings(result)] == ["old-data"]
        return result.get("updatedKeys")

    assert run(10) is None
    destroy_data_files(tmp_path / "table")
    assert not shop.has_new_data()
    assert [run(11), run(12)] == [0, 0]
    shop.table.append(events(9, day=12))
    assert shop.has_new_data()
    if has_statistics:
        assert run(13) == 1
    else:  # the command's checks of the new rows open every file
        later = START + days(13)
        assert materialize(shop.view, shop.lake, shop.store, later, now=later).updated_keys == 1
    with pytest.raises((BadInput, Unavailable)):
        run(13, full=True)


def test_maintenance_of_a_delta_table_is_not_new_data(tmp_path):
    shop = Shop("delta", tmp_path, event_id="id")
    shop.table.table.alter.set_table_properties({"delta.checkpointInterval": "50"})
    shop.table.compact()
    shop.table.expire()
    assert not shop.has_new_data()
    shop.table.append(events(0, 10))
    assert shop.refresh() == 1


@pytest.mark.parametrize("kind", ["iceberg", "delta"])
def test_expiry_after_a_rewrite_needs_a_full_load(kind, tmp_path):
    shop = Shop(kind, tmp_path)
    shop.table.overwrite("k", "a", events(0, 3, 6))
    assert shop.refresh() == 0
    shop.table.overwrite("k", "a", events(0))
    shop.table.expire()
    assert shop.has_new_data()
    assert "no longer available" in shop.refresh()


def test_a_new_delta_table_with_the_same_version_is_noticed(tmp_path):
    shop = Shop("delta", tmp_path)
    shutil.rmtree(tmp_path)
    table = CHANGING_TABLES["delta"](tmp_path, events(0).schema)
    for number in range(2):
        table.append(events(number))
    assert shop.events.latest() == shop.snapshot
    assert shop.has_new_data()
    assert "was replaced" in shop.refresh()


@pytest.mark.parametrize("mapping", ["none", "name"])
def test_delta_partitions_and_mapped_columns_are_read_like_in_a_full_load(mapping, tmp_path):
    configuration = {"delta.columnMapping.mode": mapping}
    shop = Shop("delta", tmp_path, partition_by=["k"], configuration=configuration)
    shop.table.append(events(9, 10))
    assert shop.refresh() == 2


def inline_deletion_vector(positions):
    """Encodes a roaring bitmap with one container in Z85, which deltalake cannot write."""
    size = len(positions)
    data = struct.pack(f"<IQIIIHHI{size}H", 1681511377, 1, 0, 12346, 1, 0, size - 1, 16, *positions)
    alphabet = string.digits + string.ascii_letters + ".-:+=^!/*?&<>()[]{}@%$#"
    padded = data + bytes(-len(data) % 4)
    words = struct.unpack(f">{len(padded) // 4}I", padded)
    text = "".join(alphabet[word // 85**n % 85] for word in words for n in reversed(range(5)))
    return {
        "storageType": "i",
        "pathOrInlineDv": text,
        "sizeInBytes": len(data),
        "cardinality": size,
    }


def test_deletion_vectors_change_only_their_entities(tmp_path):
    shop = Shop("delta", tmp_path / "a b", configuration={"delta.enableDeletionVectors": "true"})
    log = tmp_path / "a b" / "_delta_log"
    entries = map(orjson.loads, (log / f"{1:020}.json").read_text().splitlines())
    (file,) = (entry["add"] for entry in entries if "add" in entry)
    for version, positions in enumerate([[1], [1, 3], [3]], start=3):
        old_file, file = file, file | {"deletionVector": inline_deletion_vector(positions)}
        actions = map(orjson.dumps, [{"remove": old_file}, {"add": file}])
        (log / f"{version:020}.json").write_bytes(b"\n".join(actions))
        assert shop.has_new_data()
        assert shop.refresh() == 1


def test_only_declared_iceberg_columns_matter(tmp_path):
    shop = Shop("iceberg", tmp_path)
    shop.table.table.update_schema().add_column("y", DoubleType()).commit()
    shop.table.expire()
    assert not shop.has_new_data()
    shop.table.table.update_schema().delete_column("x").commit()
    shop.table.table.update_schema().add_column("x", DoubleType()).commit()
    assert shop.has_new_data()
    assert "columns" in shop.refresh()


def test_a_file_that_moves_to_another_partition_is_noticed(tmp_path):
    shop = Shop("parquet", tmp_path)
    shop.table.folder = tmp_path / "k=a"
    shop.table.folder.mkdir()
    shop.table.append(events(9).drop_columns("k"))
    assert shop.refresh() == 1
    shop.table.folder.rename(tmp_path / "k=c")
    assert "was replaced" in shop.refresh()


@pytest.mark.thorough
def test_a_change_column_cannot_hide_a_change(tmp_path):
    shop = Shop("duckdb", tmp_path)
    for sql in (
        "UPDATE events SET x = 2 - x WHERE id < 2",  # the count and the sum stay the same
        "UPDATE events SET x = 0, batch = 3 WHERE id = 2",
        "INSERT INTO events SELECT 9, k, x, ts, 3 FROM events WHERE id = 0",
        "INSERT INTO events SELECT 10, k, x, ts, NULL FROM events WHERE id = 0",
        "DELETE FROM events WHERE id = 8",
    ):
        assert not shop.has_new_data()
        shop.table.execute(sql)
        assert shop.has_new_data()
        assert "were updated, deleted, or added" in shop.refresh()


@pytest.mark.thorough
def test_a_late_row_that_arrives_during_a_load_counts_once(tmp_path):
    shop, late_rows = Shop("duckdb", tmp_path), [events(0)]
    shop.refresh(full=True, progress=lambda *_: late_rows and shop.table.append(late_rows.pop()))
    assert "during the last load" in shop.refresh()


def test_a_change_column_is_checked_and_stored_only_if_set(tmp_path):
    at = CHANGING_TABLES["duckdb"](tmp_path, events(0).schema).at
    assert from_data(to_data(at)) == at
    assert "change_column" not in to_data(Query(at.database, at.sql))
    at = replace(at, change_column="bach")
    with pytest.raises(Conflict, match="no column 'bach'"):
        open_external(Source("s", at=at, event_time="ts", schema={"ts": "time"})).check()
