"""Replicas share one file for an index, and follow the online store."""

from __future__ import annotations

import numpy as np
import pytest

from tests.support.training.item_indexes import SAME_SHELF, candidate_plan, index_of
from tondo.features import ref
from tondo.features.errors import Unavailable
from tondo.features.online.memory import MemoryStore
from tondo.serving.models.indexes import NodeIndexes
from tondo.training.package.candidates.stored import drop_index, publish_index

PLAN = candidate_plan()


class Server(MemoryStore):
    """Goes down after ``reads_left`` reads."""

    reads_left = 1_000

    def read(self, entities, at):
        if (reads_left := self.reads_left) == 0:
            raise Unavailable("the server is down")
        self.reads_left = reads_left - 1
        return super().read(entities, at)


def publish(store, best):
    vectors = np.ones((10_000, 16))  # a download takes two reads
    vectors[best] = 2
    publish_index(store, PLAN, index_of(PLAN, vectors), 1)
    return store


def nearest(current):
    return [*current.get().search(np.ones(16), 1, [], ())]


def test_a_node_downloads_each_index_once(tmp_path):
    store = Server()
    replicas = [NodeIndexes(store, tmp_path) for _ in range(2)]
    indexes = [replica.open(PLAN) for replica in replicas]
    with pytest.raises(Unavailable, match="tondo features materialize product"):
        indexes[0].get()
    for best in (9_999, 3):
        publish(store, best).reads_left = 4
        for replica in replicas:
            replica.refresh()
        assert [*map(nearest, indexes)] == [[best], [best]]
        assert len([*tmp_path.glob("*/*")]) == len(store.versions(PLAN.index_id)) == 1
        store.reads_left = 1


def test_the_last_copy_outlasts_an_outage_and_a_restart(tmp_path):
    replica = NodeIndexes(store := publish(Server(), 1), tmp_path)
    current = replica.open(PLAN)
    publish(store, 2).reads_left = 2
    with pytest.raises(Unavailable):
        replica.refresh()
    assert nearest(current) == nearest(NodeIndexes(store, tmp_path).open(PLAN)) == [1]
    assert len([*tmp_path.glob("*/*")]) == 1
    store.reads_left = 3
    replica.refresh()
    assert nearest(current) == [2]


def test_a_damaged_copy_is_downloaded_again(tmp_path):
    NodeIndexes(store := publish(Server(), 1), tmp_path).open(PLAN)
    (path,) = tmp_path.glob("*/*")
    path.write_bytes(path.read_bytes().replace(np.float32(2).tobytes(), bytes(4)))
    assert nearest(NodeIndexes(store, tmp_path).open(PLAN)) == [1]


@pytest.mark.parametrize("is_open", [True, False])
def test_the_copy_of_a_dropped_index_is_removed(tmp_path, is_open):
    replica = NodeIndexes(store := publish(Server(), 1), tmp_path)
    _current = (replica if is_open else NodeIndexes(store, tmp_path)).open(PLAN)
    replica.refresh()
    assert any(tmp_path.glob("*/*"))
    drop_index(store, PLAN.index_id)
    replica.refresh()
    assert not any(tmp_path.glob("*/*"))


def test_models_that_share_an_index_keep_their_own_filters():
    plans = [*map(candidate_plan, (SAME_SHELF, ref("product:shelf") < ref("page:shelf")))]
    publish_index(store := Server(), plans[0], index_of(plans[0], np.ones((3, 1)), [0, 1, 2]), 1)
    indexes = [*map(NodeIndexes(store).open, plans)]
    assert [[*each.get().search(np.ones(1), 3, [1], ())] for each in indexes] == [[1], [0]]
