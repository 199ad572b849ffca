"""The contract for incremental updates. A test module inherits it and has a ``store`` fixture."""

import random

import pytest

from tests.support.features.refresh_scripts import ENTITIES, RefreshScript
from tondo.features.errors import Conflict
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.loading import event_shuffle, full_load
from tondo.features.online.loading.tail_parts import SupportsTailParts
from tondo.features.online.provenance import Version
from tondo.features.online.store import TailSummary
from tondo.features.values.keys import key_bytes

VIEW = "spending@1"


def version(number):
    return Version(VIEW, number, number)


def read_tails(store, keys, at):
    results = store.read([(VIEW, key) for key in keys], at)
    return {key: r.tail for key, r in zip(keys, results, strict=True) if r.tail is not None}


class RefreshContract:
    def test_updates_behave_like_copies_of_a_dict(self, store):
        """The sizes trigger every kind of layer merge. Some keys are too long to store as is."""
        rng, keys = random.Random(0), [b"", b"k" * 2_000, *(b"%d" % n for n in range(300))]
        current = {key: rng.randbytes(1_000) for key in keys[:250]}
        store.write_tail(version(1), current.items())
        store.publish(version(1))
        for number, size in enumerate([60, 3, 0, 3, 25, 3, 200, 3, 3], 2):
            changed_keys = [*keys[: min(size, 2)], *rng.sample(keys, size)]
            changes = {key: rng.randbytes(rng.choice([0, 1_000, 1_000])) for key in changed_keys}
            store.update_tail(version(number), version(number - 1), sorted(changes.items()))
            assert read_tails(store, keys[:2], number) == {key: current[key] for key in keys[:2]}
            store.publish(version(number))
            store.drop(version(number - 2))
            previous, current = current, current | changes
            if number == 5:
                assert store.erase(VIEW, keys[2:40]) >= 38
                for key in keys[2:40]:
                    del previous[key], current[key]
            assert read_tails(store, keys, number - 1) == previous
            assert read_tails(store, keys, number) == current

    def test_an_update_fails_if_its_base_is_dropped(self, store):
        for number in (1, 2):
            store.write_tail(version(number), [(b"a", b"old")])
            store.publish(version(number))

        def cells():
            yield b"b", b"new"
            store.drop(version(1))

        with pytest.raises(Conflict, match="changed during an incremental"):
            store.update_tail(version(3), version(1), cells())
        assert read_tails(store, [b"a", b"b"], 3) == {b"a": b"old"}

    def test_a_rollback_retains_the_summary(self, store):
        for number in (1, 2):
            store.write_tail(version(number), [])
            store.publish(version(number), TailSummary(0, number, "recipe"))
        store.publish(version(1))
        assert store.tail_summary(version(1)) == TailSummary(0, 1, "recipe")

    @pytest.mark.sampled
    @pytest.mark.parametrize("seed", range(4))
    def test_refreshed_values_equal_the_oracle(self, store, seed):
        assert RefreshScript(seed, MemoryLake(), store).run(25)["incremental"]

    @pytest.mark.sampled
    @pytest.mark.parametrize("rolls_back", [False, True])
    def test_a_refresh_restores_cells_whose_events_were_not_erased(self, store, rolls_back):
        """An erasure also deletes the cells that mention its subject, such as a shop's."""
        script = RefreshScript(1, MemoryLake(), store)
        script.run(0)
        script.refresh()
        assert store.erase(script.name, {key_bytes([entity]) for entity in ENTITIES[:8]})
        if rolls_back:
            script.roll_back()
        for _ in range(2):
            script.load()
            script.refresh()
            script.check()
        assert script.outcomes["an erasure removed entities from the current version"] == 1

    def test_an_erasure_before_publication_is_remembered(self, store):
        store.write_tail(version(1), [(b"a", b"cell"), (b"b", b"cell")])
        store.erase(VIEW, [b"a"])
        store.update_tail(version(2), version(1), [(b"b", b"new")])
        for number in (1, 2):
            store.publish(version(number), TailSummary(2, 2, "recipe"))
            assert store.tail_summary(version(number)).has_erasures

    @pytest.mark.sampled
    def test_loads_in_tasks_equal_the_oracle(self, store, tmp_path, monkeypatch):
        """On a server, the tasks write their cells themselves."""
        monkeypatch.setattr(full_load, "IN_MEMORY_ROWS", 10)
        monkeypatch.setattr(event_shuffle, "TASK_ROWS", 10)
        if isinstance(store, SupportsTailParts) and store.accepts_parts(VIEW):
            monkeypatch.setattr(store, "write_tail", None)
        assert RefreshScript(5, IcebergLake(tmp_path / "lake"), store).run(6)["incremental"]
