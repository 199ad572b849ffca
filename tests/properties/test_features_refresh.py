"""After any sequence of changes and refreshes, online values equal the oracle's."""

from collections import Counter
from functools import partial

import pytest

from tests.support.features.refresh_kills import check_kills
from tests.support.features.refresh_scripts import RefreshScript
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.loading import tail_cells
from tondo.features.online.memory import MemoryStore


@pytest.mark.thorough
def test_most_refreshes_are_incremental_and_all_are_exact():
    scripts = (RefreshScript(seed, MemoryLake(), MemoryStore()) for seed in range(10, 26))
    outcomes = sum((script.run(40) for script in scripts), Counter())
    assert outcomes["incremental"] > 0.6 * outcomes.total()
    assert set(outcomes) == {
        "",
        "incremental",
        "a new row supersedes an online event with the same id",
        "rows of table T were replaced or deleted",
        "an erasure removed entities from the current version",
        "the cutoff time is earlier than the current version's",
    }


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(30, 33))
def test_refreshes_from_data_files(tmp_path, seed):
    script = RefreshScript(seed, IcebergLake(tmp_path / "lake"), LmdbStore(tmp_path / "online"))
    assert script.run(30)["incremental"]


def test_refreshes_that_do_not_fit_in_memory(monkeypatch):
    monkeypatch.setattr(tail_cells, "IN_MEMORY_ROWS", 2)
    assert RefreshScript(40, MemoryLake(), MemoryStore()).run(25)["incremental"]


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [50, 51])
def test_values_equal_the_oracle_after_kills(tmp_path, seed):
    check_kills(seed, tmp_path, partial(LmdbStore, tmp_path / "online"))
