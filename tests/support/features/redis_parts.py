"""Tests of tails that are written in parts. A module inherits them and has a ``store`` fixture."""

import pickle
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.features.online_promises import FIRST, VIEW, one, published
from tondo.features.errors import Unavailable
from tondo.features.online.loading.tail_parts import SupportsTailParts, TailPart


class RedisPartsContract:
    def test_concurrent_and_retried_parts_form_one_tail(self, store):
        cells = [(b"%d" % number, b"cell %d" % number) for number in range(5_000)]

        def write_parts(writer):
            writer = pickle.loads(pickle.dumps(writer))
            writer(cells[:70])  # an attempt that died
            with ThreadPoolExecutor(3) as pool:
                return list(pool.map(writer, [cells[:4_500], [], cells[4_500:]]))

        assert isinstance(store, SupportsTailParts)
        assert store.accepts_parts(VIEW)
        assert store.write_tail_parts(FIRST, write_parts) == len(cells)
        store.publish(FIRST)
        results = store.read([(VIEW, key) for key, _ in cells], 9_000)
        assert [result.tail for result in results] == [cell for _, cell in cells]

    def test_a_late_task_cannot_restore_an_erased_cell(self, store):
        writers = []

        def write_parts(writer):
            writers.append(writer)
            return [writer([(b"a", b"secret")])]

        store.write_tail_parts(FIRST, write_parts)
        store.publish(FIRST)
        assert store.erase(VIEW, [b"a"]) == 1
        with pytest.raises(Unavailable):
            writers[0]([(b"a", b"secret")])
        assert one(store).tail is None

    @pytest.mark.parametrize("reported_count", [0, 2])
    def test_missing_or_extra_cells_fail_the_load(self, store, reported_count):
        published(store, FIRST)
        writers = []

        def write_parts(writer):
            writers.append(writer)
            writer([(b"a", b"new")])
            return [TailPart(reported_count, reported_count)]

        with pytest.raises(Unavailable, match="but Redis has 1"):
            store.write_tail_parts(FIRST, write_parts)
        with pytest.raises(Unavailable):
            writers[0]([(b"a", b"late")])
        assert one(store).tail == b"tail 1"
