"""Trips whose duration depends on a sequence of stops, and networks that can learn it."""

from __future__ import annotations

import base64
import itertools
from dataclasses import replace
from io import BytesIO
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import torch
from PIL import Image
from torch import nn

import tondo.features as f
from tests.support.training.learnable_flights import MINUTE, START
from tondo.features.testing import ManualClock
from tondo.training import CanvasModel, Spine, TimeSplit, steps
from tondo.training.dataset import Dataset, TrainingFrame
from tondo.training.progress import ignore_progress
from tondo.training.trainers.local import local_trainer
from tondo.training.trainers.port import TrainingJob

ROWS = 1_000
FIELDS = {"km": float, "city": str, "stops": list[str], "waits": list[float], "photo": str}


def trips_frame(folder: Path, label: str = "minutes", seed: int = 0) -> TrainingFrame:
    """Has nulls of every kind: values, items and whole lists."""
    rng = np.random.default_rng(seed)
    sizes, km = rng.integers(0, 5, ROWS), rng.uniform(1, 30, ROWS)
    city = rng.choice(["a", "b", "c"], ROWS)
    stops = [rng.choice(["s0", "s1", "s2", None], n).tolist() if n else None for n in sizes]
    waits = [[None if w > 9 else w for w in rng.uniform(0, 10, n).tolist()] for n in sizes]
    first = np.array([bool(each) and each[0] == "s1" for each in stops])
    minutes = km + 10 * (city == "b") + 20 * first + rng.normal(0, 1, ROWS)
    labels = {
        "minutes": minutes,
        "late": (minutes > 25).astype(float),
        "class": np.array(["long", "medium", "short"])[2 - np.digitize(minutes, [15, 30])],
        "both": np.column_stack([minutes, minutes > 25]).tolist(),
        "grade": np.digitize(minutes, [15, 30]).astype(float),
    }
    table = pa.table(
        {
            "at": pa.array(START + MINUTE * np.arange(ROWS)).cast(pa.timestamp("us", tz="UTC")),
            "search": np.arange(ROWS) // 5,
            "__label": pa.array(labels[label]),
            "trip__km": pa.array(km, mask=rng.random(ROWS) < 0.02),
            "trip__city": city,
            "trip__stops": pa.array(stops, pa.list_(pa.string())),
            "trip__waits": pa.array(waits, pa.list_(pa.float64())),
            "trip__photo": [encode_image(np.full((6, 6), 8 * each, np.uint8)) for each in km],
        }
    )
    folder.mkdir(parents=True, exist_ok=True)
    pq.write_table(table, folder / "trips.parquet")
    view = f.RequestView("trip", request=FIELDS, features={name: f.col(name) for name in FIELDS})
    plan = f.resolve(f.Library.from_definitions([f.FeatureService("late", [view])]), "late")
    return TrainingFrame(plan, (folder / "trips.parquet",), {})


def encode_image(pixels: Any, kind: str = "PNG", **options: Any) -> str:
    Image.fromarray(pixels).save(file := BytesIO(), kind, **options)
    return base64.b64encode(file.getvalue()).decode()


def trips_model(**changes: Any) -> CanvasModel:
    edges = [START + MINUTE * (ROWS * share // 10) for share in (0, 6, 8, 10)]
    fields = {
        "family": "trips.eta",
        "service": "late",
        "spine": Spine("lake.trips", time="at", label="minutes"),
        "split": TimeSplit(*itertools.pairwise(edges)),
        "columns": {name: f.ref(f"trip:{name}") for name in ("km", "city", "stops", "waits")},
        "module": Eta,
        "answer": "value",
        "parameters": {"batch_size": 64, "learning_rate": 0.02},
        "rounds": 8,
    }
    return CanvasModel(**fields | changes)


class _Captured(Exception):
    pass


def job_of(folder: Path, frame: TrainingFrame, model: CanvasModel) -> tuple[TrainingJob, Dataset]:
    """Returns what the train step would give its trainer."""

    class Capturing:
        def fit(self, job: TrainingJob, report: Any) -> Any:
            raise _Captured(job)

    context = steps.RunContext(
        model, frame, "run", folder, Capturing(), ManualClock(5), ignore_progress
    )
    dataset = steps.prepare(context)
    try:
        steps.train(context, dataset)
    except _Captured as captured:
        return captured.args[0], dataset
    raise AssertionError("the trainer was not called")


def fit(job: TrainingJob, **changes: Any) -> Any:
    return local_trainer("torch").fit(replace(job, **changes), ignore_progress)


class Eta(nn.Module):
    """Embeddings, and a GRU that ends at the newest stop."""

    def __init__(self, inputs: Any, width: int = 16, dropout: float = 0.0) -> None:
        super().__init__()
        self.city = nn.Embedding(inputs["city"].categories, 4)
        self.stop = nn.Embedding(inputs["stops"].categories, 4)
        self.gru = nn.GRU(5, width, batch_first=True)
        self.unused = nn.Linear(1, 1)
        self.head = nn.Sequential(
            nn.Linear(inputs.numbers + 4 + width, width),
            nn.BatchNorm1d(width) if dropout else nn.Identity(),
            nn.ReLU(),
            nn.Dropout(dropout),
            nn.Linear(width, inputs.outputs),
        )

    def hidden(self, x: Any) -> torch.Tensor:
        events = torch.cat([self.stop(x["stops"]), x["waits"][..., None]], 2)
        states, _ = self.gru((events * x.mask("stops")[..., None]).flip(1))
        return self.head(torch.cat([x.numbers, self.city(x["city"]), states[:, -1]], 1))

    def forward(self, x: Any) -> Any:
        return x.unscale(self.hidden(x))


class TwoHeads(Eta):
    def forward(self, x: Any) -> Any:
        minutes, late = self.hidden(x).unbind(1)
        return {"late": late, "minutes": x.unscale(minutes, "minutes")}


class Branching(TwoHeads):
    """Branches on its data, which the exporter cannot follow."""

    def forward(self, x: Any) -> Any:
        extra = [5.0 if km > 1 else 0.0 for km in x["km"].tolist()]
        outputs = super().forward(x)
        return outputs | {"minutes": outputs["minutes"] + torch.tensor(extra)}
