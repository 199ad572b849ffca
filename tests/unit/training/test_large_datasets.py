"""Datasets that are built in parts and kept on disk equal those built at once in memory."""

from __future__ import annotations

import tempfile
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.training.learnable_flights import flights_frame, flights_model, flights_plan
from tests.support.training.trained import trained
from tondo.features.definitions.plan import OutputFeature
from tondo.features.offline.retrieval.splits import select_split
from tondo.training import RandomSplit, steps
from tondo.training.caching.cache import StepCache
from tondo.training.dataset import (
    Dataset,
    Split,
    TrainingFrame,
    make_dataset,
    read_rows,
    write_split,
)
from tondo.training.errors import TrainingError
from tondo.training.package import compile_table, matrix_columns
from tondo.training.package.manifest import serialize_column
from tondo.training.rows import frame_files, spilling
from tondo.training.rows.spine import LABEL
from tondo.training.trainers.torch import TorchTrainer

ROWS = 1_000
VECTOR = OutputFeature("dest__vector", "dest", "vector", "list<float>")
PLAN = replace(flights_plan(), outputs=(*flights_plan().outputs, VECTOR))


@contextmanager
def small_parts(values: int = 700) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(spilling, "MAX_IN_MEMORY_BYTES", 4 * values)
        patch.setattr(frame_files, "BATCH_VALUES", values)
        patch.setattr("tondo.training.dataset.PART_VALUES", values)
        patch.setattr("tondo.training.package.runtimes.torch.BATCH_ROWS", 64)
        yield


def generate_frame(folder: Path, seed: int = 0) -> TrainingFrame:
    """Writes two files with null labels, and with the longest list outside all periods."""
    rng, count = np.random.default_rng(seed), ROWS + 50
    rows = flights_frame(count, seed)
    vectors = [rng.normal(size=n).tolist() if n else None for n in rng.integers(0, 4, count - 1)]
    is_unlabeled = np.append(rng.random(count - 1) < 0.1, False)
    labels = pa.array(rows[LABEL].to_numpy(), mask=is_unlabeled)
    # A single key that is not a number changes how all keys of this type are hashed.
    keys = pa.array([*map(str, range(count - 1)), "x"]).dictionary_encode()
    rows = rows.drop_columns(LABEL).append_column(LABEL, labels).append_column("key", keys)
    rows = rows.append_column(VECTOR.column, pa.array([*vectors, [1.0] * 5]))
    rows = rows.take(rng.permutation(count)) if seed % 2 else rows
    paths, cut = (folder / "a.parquet", folder / "b.parquet"), int(rng.integers(count))
    for path, part in zip(paths, (rows[:cut], rows[cut:]), strict=True):
        pq.write_table(part, path, row_group_size=int(rng.integers(20, 400)))
    return TrainingFrame(PLAN, paths, {})


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("changes", [{}, {"split": RandomSplit("key")}])
def test_splits_equal_those_of_the_whole_table(
    tmp_path: Path, seed: int, changes: dict[str, Any]
) -> None:
    frame, model = generate_frame(tmp_path, seed), flights_model(ROWS, **changes)
    rows = pa.concat_tables(map(pq.read_table, frame.paths))
    labeled = rows.filter(rows[LABEL].is_valid())
    tables = {k: select_split(labeled, "departed_at", b) for k, b in model.split.bounds().items()}
    columns = matrix_columns(PLAN, None, labeled, tables["train"])
    cache = StepCache(tmp_path / "cache")
    with small_parts():
        built = make_dataset(model, frame)
        cache.put("key", built)
        cached = cache.get("key", tmp_path).value
    for dataset in (built, cached):
        assert [*map(serialize_column, dataset.columns)] == [*map(serialize_column, columns)]
        assert dataset.unlabelled == len(rows) - len(labeled)
        assert dataset.outside == len(labeled) - sum(map(len, tables.values()))
        for name, split in dataset.splits().items():
            assert split.table.schema == rows.schema
            assert split.table.to_pydict() == tables[name].to_pydict()
            assert split.matrix.tobytes() == compile_table(PLAN, columns)(tables[name]).tobytes()
            assert split.label.tolist() == tables[name][LABEL].to_pylist()


def fill_missing_in_place(context: steps.RunContext) -> Dataset:
    dataset = steps.prepare(context)
    assert type(dataset.train.matrix) is np.ndarray
    np.nan_to_num(dataset.train.matrix, copy=False)
    return dataset


@pytest.mark.thorough
@pytest.mark.parametrize(
    "changes",
    [
        {"segments": ("origin",), "refit": True},
        {"prepare": fill_missing_in_place},
        {"framework": "torch", "parameters": {"hidden": [8]}},
    ],
)
def test_spilling_changes_neither_package_nor_metrics(
    tmp_path: Path, changes: dict[str, Any]
) -> None:
    frame, model = generate_frame(tmp_path, 1), flights_model(ROWS, rounds=3, **changes)
    trainer = TorchTrainer() if model.framework == "torch" else None
    expected = trained(tmp_path / "memory", frame, model, trainer)
    with small_parts():
        result = trained(tmp_path / "disk", frame, model, trainer)
    assert result.package.digest == expected.package.digest
    assert (result.evaluation, result.remarks) == (expected.evaluation, expected.remarks)


def allocated_bytes(build: Callable[[], object]) -> int:
    """Returns NumPy's peak memory, plus the Arrow memory that the result holds."""
    arrow_bytes = pa.total_allocated_bytes()
    tracemalloc.start()
    try:
        _result = build()
        return tracemalloc.get_traced_memory()[1] + pa.total_allocated_bytes() - arrow_bytes
    finally:
        tracemalloc.stop()


@pytest.mark.thorough
def test_a_large_dataset_is_built_loaded_and_written_in_little_memory(tmp_path: Path) -> None:
    values = np.random.default_rng(0).random((40_000, 50))
    vectors = pa.FixedSizeListArray.from_arrays(values.ravel(), 50).cast(pa.list_(pa.float64()))
    pq.write_table(flights_frame(len(values)).append_column(VECTOR.column, vectors), tmp_path / "f")
    frame, model = TrainingFrame(PLAN, (tmp_path / "f",), {}), flights_model(len(values))
    cache, limit = StepCache(tmp_path / "cache"), values.nbytes / 5
    with small_parts(100_000):
        dataset = make_dataset(model, frame)
        cache.put("key", dataset)
        assert allocated_bytes(lambda: make_dataset(model, frame)) < limit
        assert allocated_bytes(lambda: cache.get("key", tmp_path)) < limit
        assert allocated_bytes(lambda: write_split(tmp_path / "train", dataset.train)) < limit


def test_a_split_file_keeps_targets_groups_and_weights_across_parts(tmp_path: Path) -> None:
    rng = np.random.default_rng(0)
    matrix, label, weight = rng.random((250, 4), np.float32), rng.random((250, 2)), rng.random(250)
    split = Split(pa.table({}), matrix, label, rng.integers(0, 9, 250))
    with small_parts():
        rows = read_rows(write_split(tmp_path / "f", split, weight))
        with pytest.raises(pa.ArrowInvalid, match="length"):
            write_split(tmp_path / "uneven", replace(split, matrix=matrix[:200]), weight)
    assert pq.read_metadata(tmp_path / "f").num_row_groups == 3
    np.testing.assert_equal(
        (rows.matrix, rows.label, rows.group, rows.weight), (matrix, label, split.group, weight)
    )


@pytest.mark.parametrize("order", ["C", "F"])
def test_modifying_a_cached_array_leaves_the_cache_intact(tmp_path: Path, order: str) -> None:
    array, cache = np.arange(3_000.0).reshape((-1, 3), order=order), StepCache(tmp_path)
    cache.put("key", array)
    with small_parts():
        cache.get("key", tmp_path).value[:] = 0
        loaded = cache.get("key", tmp_path).value
    np.testing.assert_array_equal(loaded, array)
    assert loaded.strides == array.strides


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs /dev/full")
@pytest.mark.parametrize("value", [np.zeros(9_000), pa.table({"x": np.zeros(9_000)})])
def test_a_full_disk_is_reported_and_evicts_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, value: object
) -> None:
    cache = StepCache(tmp_path)
    cache.put("key", value)
    monkeypatch.setattr(tempfile, "TemporaryFile", lambda: Path("/dev/full").open("r+b"))  # noqa: SIM115
    with small_parts(), pytest.raises(TrainingError, match="do not fit on the disk"):
        cache.get("key", tmp_path)
    assert "key" in cache
