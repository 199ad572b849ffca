"""The contract for copying a store's views. Test modules inherit it, with a ``store`` fixture."""

import random

import numpy as np
import pytest

from tests.support.training.item_indexes import candidate_plan, index_of
from tondo.features.errors import BadInput, Unavailable
from tondo.features.online.copying.changes import HEADS, LAYER, Epochs, view_changes
from tondo.features.online.copying.selection import Selection
from tondo.features.online.copying.store import FeatureCopy
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Head, Version
from tondo.features.values.keys import key_bytes
from tondo.serving.models.indexes import NodeIndexes
from tondo.training.package.candidates.stored import drop_index, publish_index, usable_header

VIEW = "copied@1"
KEYS = [key_bytes([f"c{number // 3}", number % 3]) for number in range(120)]


class History:
    """Changes a store at random, and remembers what each entity should have in plain dicts."""

    def __init__(self, store, seed):
        self.store, self.random = store, random.Random(seed)
        self.tails, self.heads, self.events = {}, {}, [[], []]
        self.version, self.erasures = None, 0
        self.load(full=True)

    def cells(self, count):
        return {key: self.random.randbytes(40) for key in self.random.sample(KEYS, count)}

    def load(self, full):
        old = self.version
        number = old.number + 1 if old else 1
        self.version, self.heads = Version(VIEW, number, number, 2), {}
        if full:
            self.tails = self.cells(100)
            self.store.write_tail(self.version, self.tails.items())
        else:
            self.tails |= (changes := self.cells(self.random.choice([0, 2, 9])))
            self.store.update_tail(self.version, old, sorted(changes.items()))
        for partition, events in enumerate(self.events):
            self.store.write_head(self.version, partition, [], Head(len(events), None, number))
        self.store.publish(self.version)
        for dropped in self.store.versions(VIEW)[2:]:
            self.store.drop(dropped)

    def stream(self):
        partition, cells = self.random.randrange(2), self.cells(3)
        self.events[partition] += cells
        self.heads |= {(key, partition): cell for key, cell in cells.items()}
        offset = len(self.events[partition])
        self.store.write_head(self.version, partition, cells.items(), Head(offset, offset, offset))

    def erase(self):
        keys = self.random.sample(KEYS, 10)
        self.store.erase(VIEW, keys)
        self.tails = {key: cell for key, cell in self.tails.items() if key not in keys}
        self.heads = {entity: cell for entity, cell in self.heads.items() if entity[0] not in keys}
        self.erasures += 1

    def changed_keys(self, start, end):
        ranges = zip(self.events, start, end, strict=True)
        return {key for keys, old, new in ranges for key in keys[old.offset : new.offset]}

    def changes(self, copy, **options):
        epochs = Epochs(erasure=str(self.erasures))
        return view_changes(
            self.store, self.version, since=copy.state(VIEW), epochs=epochs, **options
        )

    def assert_copied(self, copy, keys=KEYS):
        for key, cells in zip(keys, copy.read([(VIEW, key) for key in keys], 99), strict=True):
            assert (cells.version, cells.tail) == (self.version, self.tails.get(key))
            assert cells.heads == (self.heads.get((key, 0)), self.heads.get((key, 1)))
            assert [head.offset for head in cells.positions] == [*map(len, self.events)]


def sent_keys(frames, kind):
    return {row[0] for frame in frames if frame[0] == kind for row in frame[2]}


class CopyContract:
    def test_an_item_index_is_replaced_copied_and_dropped(self, store, tmp_path):
        plan, copy = candidate_plan(), FeatureCopy(tmp_path / "copy.db")
        for count, purge in ((9_000, False), (3_000, True), (10, False)):
            vectors = np.random.default_rng(count).random((count, 16), np.float32)
            publish_index(store, plan, index_of(plan, vectors), 100, purge=purge)
            (version,) = store.versions(plan.index_id)
            copy.apply(view_changes(store, version))
            for reads in (store, copy):
                assert np.array_equal(NodeIndexes(reads).open(plan).get().vectors, vectors)
        drop_index(store, plan.index_id)
        assert usable_header(store, plan.index_id) is None

    @pytest.mark.parametrize("uses_log", [True, False])
    def test_a_copy_equals_the_store_after_any_history(self, store, tmp_path, uses_log):
        history, copy = History(store, seed=uses_log), FeatureCopy(tmp_path / "copy.db")
        steps = [history.stream] * 8 + [history.erase] * 2 + [lambda: history.load(False)] * 4
        steps.append(lambda: history.load(True))
        history.random.shuffle(steps)
        for step in steps:
            step()
            if history.random.random() < 0.7 or step is steps[-1]:
                options = {"changed_keys": history.changed_keys} if uses_log else {}
                copy.apply(history.changes(copy, **options))
                history.assert_copied(copy)

    def test_an_update_sends_only_the_changed_entities(self, store, tmp_path):
        history, copy = History(store, seed=0), FeatureCopy(tmp_path / "copy.db")
        history.stream()
        copy.apply(history.changes(copy))
        assert len([*history.changes(copy)]) == 1
        history.stream()
        frames = [*history.changes(copy, changed_keys=history.changed_keys)]
        assert (len(sent_keys(frames, HEADS)), sent_keys(frames, LAYER)) == (3, set())
        version = Version(VIEW, 2, 2, 2)
        store.update_tail(version, history.version, [(KEYS[0], b"new")])
        store.publish(version)
        assert sent_keys(view_changes(store, version, since=copy.state(VIEW)), LAYER) == {KEYS[0]}

    def test_cells_keep_the_positions_at_which_they_were_read(self, store, tmp_path):
        history, copy = History(store, seed=1), FeatureCopy(tmp_path / "copy.db")
        frames = history.changes(copy)
        state = next(frames)
        history.stream()  # while the copy is being made
        copy.apply([state, *frames])
        for key, cells in zip(KEYS, copy.read([(VIEW, key) for key in KEYS], 99), strict=True):
            for events, cell, head in zip(
                history.events, cells.heads, cells.positions, strict=True
            ):
                assert (cell is not None) == (key in events[: head.offset])
        copy.apply(history.changes(copy, changed_keys=history.changed_keys))
        history.assert_copied(copy)

    def test_a_copy_is_unchanged_if_an_erasure_interrupts_its_update(self, store, tmp_path):
        history, copy = History(store, seed=2), FeatureCopy(tmp_path / "copy.db")

        def frames():
            for frame in history.changes(copy):
                yield frame
                if frame[0] == LAYER:
                    history.erase()

        with pytest.raises(Unavailable, match="changed while"):
            copy.apply(frames())
        assert copy.versions(VIEW) == ()

    @pytest.mark.parametrize("parts", [(0,), (0, 1)])
    def test_an_entity_that_was_left_out_is_refused(self, store, tmp_path, parts):
        history, copy = History(store, seed=3), FeatureCopy(tmp_path / "copy.db")
        history.stream()
        values = KEYS[:60] if parts == (0, 1) else [key_bytes([f"c{n}"]) for n in range(20)]
        selection = Selection(2, {parts: frozenset(values)})
        frames = [*history.changes(copy, selection=selection)]
        assert sent_keys(frames, LAYER) | sent_keys(frames, HEADS) <= set(KEYS[:60])
        copy.apply(frames, selection)
        history.assert_copied(copy, KEYS[:60])
        with pytest.raises(BadInput, match="not exported for the key 'c20', 0"):
            copy.read([(VIEW, KEYS[60])], 99)

    def test_a_long_key_is_copied_or_refused(self, store, tmp_path):
        version, key = Version(VIEW, 1, 1), key_bytes(["k" * 2_000])
        store.write_tail(version, [(key, b"cell")])
        store.publish(version)
        copy, error = FeatureCopy(tmp_path / "copy.db"), None
        try:
            copy.apply(view_changes(store, version))
        except BadInput as refusal:
            error, selection = refusal, Selection(1, {(0,): frozenset([key])})
            copy.apply(view_changes(store, version, selection=selection), selection)
        assert error is None or ("table of keys" in error.hint and type(store) is not MemoryStore)
        assert copy.read([(VIEW, key)], 99)[0].tail == b"cell"
