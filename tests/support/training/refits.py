"""Training runs with ``refit="all"``."""

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tests.support.training.learnable_flights import (
    flights_frame,
    flights_model,
    flights_plan,
)
from tests.support.training.trained import trained
from tondo.training.dataset import TrainingFrame


def train_with_refit(folder, columns=None, **changes):
    """Trains on 1,000 flights, in which ``columns`` are replaced."""
    folder.mkdir(exist_ok=True)
    rows = flights_frame(1_000)
    for name, values in (columns or {}).items():
        rows = rows.drop_columns([name]).append_column(name, pa.array(values))
    pq.write_table(rows, folder / "rows")
    model = flights_model(
        1_000, **{"refit": "all", "rounds": 5, "answer": "value", "metric": "", **changes}
    )
    return trained(folder, TrainingFrame(flights_plan(), (folder / "rows",), {}), model)


def spoiled_refit(folder):
    """Returns the run of a refit whose labels after the test period are in another unit."""
    label = flights_frame(1_000)["leg__distance"].to_numpy() * np.repeat([1, 100], [800, 200])
    return train_with_refit(folder, {"__label": label}, split=flights_model(800).split)
