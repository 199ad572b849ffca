"""Compares a cached prediction of a network with ONNX Runtime on ready tensors."""

from __future__ import annotations

import shutil
import statistics
import time
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import onnxruntime
import pyarrow as pa
import torch

import tondo
from tondo.examples.bench.networks.problem import (
    SEED,
    ReadyTensors,
    build_module,
    create_job,
    ready_tensors,
)
from tondo.examples.bench.report import Json
from tondo.examples.eta.models.deep import network

_ROWS, _DAYS, _KEYS, _ROUNDS = 8_000, 362, 100, 7


def compare_predictions(folder: Path) -> Json:
    """Returns the CPU microseconds per request, with 1 and with 100 rows.

    Tondo serves the example ``eta`` from an exported file, so there is no HTTP and no log. The
    baseline is the bare module, without the encoding of its inputs.
    """
    requests, values = _export_example(folder), Json()
    tensors = ready_tensors(create_job(folder, 10 * _KEYS, 1).train)
    session = _open_baseline(tensors)
    with tondo.load(folder / "model.tondo") as model:
        for size, calls in ((1, 500), (_KEYS, 20)):
            feed = {each.name: tensors[each.name][:size].numpy() for each in session.get_inputs()}
            body = requests[0] if size == 1 else {"rows": requests}
            assert not model.predict_raw(body)["degradation"]["level"]
            arms = partial(model.predict_raw, body), partial(session.run, None, feed)
            ours, bare = _median_times(arms, calls)
            values |= {f"sequence_{size}_cpu_us": ours, f"bare_sequence_{size}_cpu_us": bare}
    return values


def _median_times(arms: Sequence[Callable[[], Any]], calls: int) -> list[float]:
    def time_us(call: Callable[[], Any]) -> float:
        start = time.process_time()
        for _ in range(calls):
            call()
        return (time.process_time() - start) * 1e6 / calls

    rounds = [[*map(time_us, arms)] for _ in range(_ROUNDS)]
    return [round(statistics.median(each), 1) for each in zip(*rounds, strict=True)]


def _export_example(folder: Path) -> list[dict[str, Any]]:
    """Trains the example on generated flights, and returns requests for it."""
    rng, start = np.random.default_rng(SEED), datetime.now(UTC) - timedelta(days=_DAYS, hours=1)
    times = [start + timedelta(days=_DAYS * index / _ROWS) for index in range(_ROWS)]
    keys = ("carrier", "tailnum", "origin", "dest")
    plan = {
        name: rng.uniform(0, 100, _ROWS) for name in ("distance", "scheduled_minutes", "dep_delay")
    }
    rows = pa.table(
        {name: [f"k{n}" for n in rng.integers(0, _KEYS, _ROWS)] for name in keys}
        | {"flight_id": [*map(str, range(_ROWS))], "scheduled_hour": rng.integers(0, 24, _ROWS)}
        | dict.fromkeys(("departed_at", "settled_at", "landed_at", "reported_at"), times)
        | {**plan, "arr_delay": plan["dep_delay"] - 30 + rng.normal(0, 30, _ROWS)}
    )
    project = shutil.copytree(Path(network.__file__).parents[2], folder / "eta")
    store = tondo.open(folder / "home")
    store.apply(project)
    for source in ("arrivals", "trips"):
        store.ingest(source, rows)
    store.train("eta.deep", local=True, rounds=1)
    for view in ("plane", "airport"):
        store.materialize(view)
    store.export_model("eta.deep:1", folder / "model.tondo", features="all")
    fields = (*plan, "carrier", "origin", "dest", "scheduled_hour")
    return [
        {
            "entities": {name: row[name] for name in ("tailnum", "dest")},
            "request": {name: row[name] for name in fields},
        }
        for row in rows[:_KEYS].to_pylist()
    ]


class _Bare(torch.nn.Module):  # type: ignore[misc]
    def __init__(self, names: Sequence[str]) -> None:
        super().__init__()
        self.names, self.module = names, build_module()

    def forward(self, tensors: Sequence[torch.Tensor]) -> tuple[torch.Tensor, torch.Tensor]:
        outputs = self.module(ReadyTensors(zip(self.names, tensors, strict=True)))
        return outputs["minutes"], outputs["late"].sigmoid()


def _open_baseline(tensors: ReadyTensors) -> onnxruntime.InferenceSession:
    names = [name for name in tensors if name not in ("minutes", "late")]
    program = torch.onnx.export(
        _Bare(names).eval(),
        ([tensors[name][:3] for name in names],),
        input_names=names,
        dynamic_shapes=([{0: torch.export.Dim.DYNAMIC} for _ in names],),
        verbose=False,
    )
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    return onnxruntime.InferenceSession(program.model_proto.SerializeToString(), options)
