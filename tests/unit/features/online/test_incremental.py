"""Tests for incremental materialization: file pruning, layer merging and full-load fallbacks."""

from dataclasses import replace

import orjson
import pyarrow.compute as pc
import pytest

from tests.support.features import materialize as streamed
from tests.support.features.materialize import event
from tondo.features import Entity, FeatureView, Source, col, last
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.facts import with_fact_timestamps
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import Condition, source_table_spec
from tondo.features.offline.tables.maintenance import RetentionPlan
from tondo.features.online import catalog
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.loading import incremental
from tondo.features.online.loading.tail_layers import MAX_LAYERS, TailUpdate
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id
from tondo.features.values.keys import key_bytes

SOURCE = replace(streamed.SOURCE, stream=None, partitions=1)
VIEW = replace(streamed.VIEW, source=SOURCE)


class Shop:
    """A view with 200 entities that is online as of time 1,000."""

    def __init__(self, folder):
        self.lake, self.store = IcebergLake(folder / "lake"), LmdbStore(folder / "online")
        self.lake.create(source_table_spec(SOURCE))
        self.append(*(event(f"k{n}", 1.0, n, id=f"a{n}") for n in range(200)))
        self.base = materialize(VIEW, self.lake, self.store, 1_000, now=1_000).version

    def append(self, *events):
        self.lake.append(SOURCE.table, events_table(SOURCE, events))

    def compact(self):
        for number in range(12):
            self.append(event("k1", 2.0, 500 + number, id=f"b{number}"))
        self.lake.compact(SOURCE.table)
        assert self.lake.history(SOURCE.table).snapshots[-1].kind == "compact"

    def expire(self, keep=()):
        old_ids = {snapshot.id for snapshot in self.lake.history(SOURCE.table).snapshots[:-1]}
        self.lake.retain(SOURCE.table, RetentionPlan(gone=frozenset(old_ids - set(keep))), 0)

    def refresh(self, view=VIEW, **options):
        """Materializes, and checks that the cells have the same bytes as after a first load."""
        outcome = materialize(view, self.lake, self.store, 2_000, now=2_000, **options)
        reference = MemoryStore()
        assert materialize(view, self.lake, reference, 2_000, now=2_000).keys == outcome.keys
        keys = [(view_id(view), key_bytes([f"k{n}"])) for n in range(201)]
        expected = [cells.tail for cells in reference.read(keys, 2_000)]
        assert [cells.tail for cells in self.store.read(keys, 2_000)] == expected
        return outcome


@pytest.fixture
def shop(tmp_path):
    return Shop(tmp_path)


def test_old_files_are_not_read_even_after_a_compaction(shop, monkeypatch):
    shop.compact()
    shop.append(event("k200", 3.0, 1_500, id="c"))
    read, file_sizes = shop.lake.read, []

    def record_read(table, files, **options):
        file_sizes.extend(file.rows for file in files)
        return read(table, files, **options)

    monkeypatch.setattr(shop.lake, "read", record_read)
    outcome = materialize(VIEW, shop.lake, shop.store, 2_000, now=2_000)
    assert (outcome.keys, outcome.updated_keys, sum(file_sizes)) == (201, 2, 13)
    assert shop.refresh().updated_keys == 0


def test_backfills_are_found_in_compacted_files_after_their_snapshots_expire(shop):
    shop.compact()
    shop.expire(keep=[shop.base.snapshot])
    assert shop.refresh().updated_keys == 1


def test_an_expired_snapshot_cannot_hide_a_replacement(shop):
    new_row = events_table(SOURCE, [event("k5", 9.0, 5, id="a5")])
    shop.lake.replace(SOURCE.table, [Condition("k", "==", "k5")], new_row)
    shop.compact()
    shop.expire(keep=[shop.base.snapshot])
    assert "replaced or deleted" in shop.refresh().full_load_reason


def test_an_expired_base_snapshot_needs_a_full_load(shop):
    shop.append(event("k1", 2.0, 500))
    shop.expire()
    assert "no longer has" in shop.refresh().full_load_reason


def test_erased_events_leave_the_cells_of_other_entities(shop):
    shop.lake.erase(SOURCE.table, ["id"], lambda rows: pc.equal(rows["id"], "a7"))
    assert "erased" in shop.refresh().full_load_reason


def test_a_damaged_tail_is_rebuilt(shop, tmp_path):
    (tail,) = (tmp_path / "online").glob("*.tail")
    with tail.open("r+b") as file:
        file.seek(-9, 2)
        file.write(b"damaged")
    assert "is damaged" in shop.refresh().full_load_reason


def test_an_upgrade_needs_one_full_load(shop, monkeypatch):
    monkeypatch.setattr(incremental.metadata, "version", lambda name: "9.0")
    assert shop.refresh().full_load_reason
    assert not shop.refresh().full_load_reason


def test_a_new_time_zone_database_needs_a_full_load(shop, monkeypatch):
    monkeypatch.setattr(incremental, "TZDATA_VERSION", "2099a")
    assert "time zone database" in shop.refresh().full_load_reason


@pytest.mark.sampled
@pytest.mark.parametrize(
    "change", [{"event_id": None}, {"lateness": 1}, {"available_at": "at"}, {"sequence": "id"}]
)
def test_a_changed_source_never_reuses_cells(shop, change):
    assert shop.refresh(replace(VIEW, source=replace(SOURCE, **change))).updated_keys is None


def test_a_large_change_is_loaded_in_full(shop, monkeypatch):
    monkeypatch.setattr(incremental, "_ALWAYS_INCREMENTAL_ROWS", 0)
    shop.append(*[event("k1", 2.0, 1_500)] * 21)
    assert "grew by more than 10%" in shop.refresh().full_load_reason


def test_full_rebuilds_without_a_reason(shop):
    outcome = shop.refresh(full=True)
    assert (outcome.updated_keys, outcome.full_load_reason) == (None, "")


@pytest.mark.parametrize(("valid_from", "updated_keys"), [(0, None), (1_500, 1)])
def test_facts_are_incremental_unless_they_compete_with_old_ones(shop, valid_from, updated_keys):
    source = Source("facts", table="lake.facts", schema={"k": str, "a": int, "b": int})
    features = {name: last(col(name)) for name in "ab"}
    view = FeatureView("facts", entity=Entity("k", key="k"), source=source, features=features)
    shop.lake.create(source_table_spec(source))

    def append(time, **values):
        rows = events_table(source, [{"k": "k1", **values}])
        shop.lake.append(source.table, with_fact_timestamps(rows, time, time))

    append(0, a=1, b=9)
    materialize(view, shop.lake, shop.store, 1_000, now=1_000)
    append(valid_from, a=2, b=3)
    assert shop.refresh(view).updated_keys == updated_keys


def test_joined_features_need_a_full_load(shop):
    source = Source("clicks", table="lake.clicks", event_time="at", joins=[VIEW],
                    schema={"k": str, "at": "time"})  # fmt: skip
    view = replace(VIEW, name="clicks", source=source, features={"n": last(col("v__n"))})
    shop.lake.create(source_table_spec(source))
    shop.lake.append(source.table, events_table(source, [{"k": "k1", "at": 900}]))
    shop.refresh(view)
    shop.append(event("k1", 2.0, 500))
    assert "joined features" in shop.refresh(view).full_load_reason


def test_layers_and_copying_stay_bounded_over_many_updates():
    """Each update changes a different 1% of the entities, which is the worst case."""
    base, written_cells = Version("v", 1, 0), 0
    entries = catalog.with_tail((), base, catalog.TailFile("1", 10_000, 0))
    for number in range(2, 502):
        version = replace(base, number=number)
        update = TailUpdate.plan(entries, version, base, [(b"", b"")])
        size = min(10_000, 100 + sum(layer.size for layer in update.merged))
        entries = update.commit(entries, catalog.TailFile(str(number), size, 0))[-1:]
        assert len(entries[0].layers) <= MAX_LAYERS
        assert sum(layer.size for layer in entries[0].layers) <= 15_000
        assert catalog.decode_entries(catalog.encode_entries(entries)) == entries
        base, written_cells = version, written_cells + size
    assert written_cells / 500 < 1_000


def test_earlier_releases_cannot_mistake_a_layer_for_the_whole_tail():
    layers = catalog.TailFile("top", 1, 0), catalog.TailFile("base", 9, 0, written_by=1)

    def tail_fields(*layers):
        raw = catalog.encode_entries(catalog.with_tail((), Version("v", 2, 0), *layers))
        return set(orjson.loads(raw[4:])[0]["tail"])

    assert tail_fields(layers[0]) == {"name", "size", "checksum"}
    assert tail_fields(*layers) == {"format", "layers"}
