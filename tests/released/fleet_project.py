"""The files of the project ``fleet``, which has what format 5 added."""

from __future__ import annotations

import os
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

RIDERS, DOCKS, DAYS = 12, 8, 50
FIRST_DAY = datetime(2026, 11, 1, tzinfo=UTC)
ERASED_RIDER = "r7"

DEFINITIONS = '''"""Where riders take the bicycles of a city, and what they pay."""

import tondo.features as f

# An address must be absolute. This one moves with the home, for a process in any of its projects.
WAREHOUSE = "/proc/self/cwd/../warehouse"

rider = f.Entity("rider", key="rider")
dock = f.Entity("dock", key="dock", type=int)
rides = f.Source(
    "rides",
    table="lake.rides",
    event_time="at",
    schema={"rider": str, "dock": int, "minutes": float, "heading": list[float], "at": "time"},
)
docks = f.Source(
    "docks",
    table="lake.docks",
    event_time="at",
    schema={"dock": int, "slots": int, "position": list[float], "at": "time"},
)
PAYMENT = {"rider": str, "amount": float, "at": "time"}
fines = f.Source("fines", at=f.Parquet(f"{WAREHOUSE}/fines"), event_time="at", schema=PAYMENT)
fares = f.Source(
    "fares", at=f.Parquet(f"{WAREHOUSE}/fares"), stream="fares", event_time="at", schema=PAYMENT
)
riding = f.FeatureView(
    "riding",
    entity=rider,
    source=rides,
    features={
        "rides_7d": f.count().over(f.days(7)),
        "minutes": f.sum(f.col("minutes")),
        "recent": f.last(f.col("dock"), k=2),
        "heading": f.last(f.col("heading")),
    },
)
docking = f.FeatureView(
    "docking",
    entity=dock,
    source=docks,
    features={"slots": f.last(f.col("slots")), "position": f.last(f.col("position"))},
)
TOTAL = {"total": f.sum(f.col("amount"))}
fined = f.FeatureView("fined", entity=rider, source=fines, features=TOTAL)
charged = f.FeatureView("charged", entity=rider, source=fares, features=TOTAL)
activity = f.FeatureService("activity", ["riding:rides_7d", "riding:minutes"])
routes = f.FeatureService("routes", [riding, docking])
accounts = f.FeatureService("accounts", ["riding:minutes", fined, charged])
'''
MODEL = """from definitions import rides

from tondo.features import count, days
from tondo.training import Candidates, CanvasModel, Gates, Label, Nearest, RollingSplit, Spine

MODEL = CanvasModel(
    family="fleet.{name}",
    split=RollingSplit(train=days(21), validate=days(7), test=days(7)),
    rounds=3,
    {arguments},
)
"""
MODELS = {
    "active": """service="activity",
    spine=Spine(rides, every=days(1), label=Label(rides, count() > 0, within=days(1), on="rider")),
    gates=Gates(min_primary=0.0, max_calibration_error=1.0)""",
    "nearby": """service="routes",
    spine=Spine(
        rides, every=days(7), label=Label(rides, count() > 0, within=days(7), on=("rider", "dock"))
    ),
    candidates=Candidates(
        "dock",
        catalog="docking:slots",
        lists=["riding:recent"],
        nearest=Nearest(query="riding:heading", items="docking:position", count=4),
    ),
    top_k=3,
    gates=Gates(min_primary=0.0)""",
}
SHORT_NAMES_MODEL = """import features
import training.canvas
from effort import Effort
from training import RollingSplit, custom_model


def train(context, dataset):
    return custom_model(Effort, dataset, "models/long/files")


MODEL = training.canvas.CanvasModel(
    family="fleet.long",
    service="activity",
    spine=training.canvas.Spine("lake.rides", time="at", label=features.col("minutes") > 20),
    split=RollingSplit(features.days(21), features.days(7), features.days(7)),
    gates=training.canvas.Gates(min_primary=0.0, max_calibration_error=1.0),
    train=train,
)
"""
SHORT_NAMES_CLASS = '''"""Those who have ridden for long do so again."""

import features
from features.durations import MINUTE


class Effort:
    def load(self, folder):
        self.scale = features.hours(int((folder / "hours.txt").read_text())) / MINUTE

    def predict(self, rows):
        minutes = rows["riding__minutes"].fillna(0)
        return minutes / (minutes + self.scale)
'''
RESOURCES = [
    ("Project", "fleet", "{tier: 4}"),
    *(
        ("Deployment", name, f"{{family: fleet.{name}, model: {name}, deadline: 30s}}")
        for name in ("active", "nearby", "long")
    ),
]


def files() -> dict[str, str]:
    """The project's code and its small files, by path."""
    models = {
        f"models/{name}/model.py": MODEL.format(name=name, arguments=arguments)
        for name, arguments in MODELS.items()
    }
    return models | {
        "definitions.py": DEFINITIONS,
        "models/long/model.py": SHORT_NAMES_MODEL,
        "models/long/effort.py": SHORT_NAMES_CLASS,
        "models/long/files/hours.txt": "5\n",
        "fares.csv": "rider,amount,at\nr1,100,2026-12-25T08:00:00Z\nr7,100,2026-12-25T08:00:00Z\n",
        "later-fares.csv": "rider,amount,at\nr1,1000,2026-12-26T08:00:00Z\n",
        "questions.csv": "rider,event_time\nr1,2026-12-26T11:00:00Z\nr7,2026-12-26T11:00:00Z\n",
    }


def write_tables() -> None:
    """Writes the files to load into the working directory, and the external tables beside it."""

    def position(dock: int) -> list[float]:
        return [1.0 + dock % 3, 1.0 + dock // 3]

    def payments(amount: float) -> list[dict[str, Any]]:
        return [
            {"rider": f"r{rider}", "amount": amount, "at": FIRST_DAY + timedelta(days=day)}
            for day in (47, 48, 49)
            for rider in range(RIDERS)
        ]

    rides = [
        {
            "rider": f"r{rider}",
            "dock": (dock := (rider + day % 3) % DOCKS),
            "minutes": 5.0 + (3 * rider + day) % 30,
            "heading": position(dock),
            "at": FIRST_DAY + timedelta(days=day, hours=8 + rider),
        }
        for day in range(DAYS)
        for rider in range(RIDERS)
        if (day + rider) % (2 + rider % 4) == 0
    ]
    docks = [
        {"dock": dock, "slots": 10 + dock, "position": position(dock), "at": FIRST_DAY}
        for dock in range(DOCKS)
    ]
    tables = {
        "rides.parquet": rides,
        "docks.parquet": docks,
        "../warehouse/fines/0.parquet": payments(20.0),
        "../warehouse/fares/0.parquet": payments(2.0),
    }
    written_at = (FIRST_DAY + timedelta(days=DAYS)).timestamp()
    for name, rows in tables.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        pq.write_table(pa.Table.from_pylist(rows), name)
        os.utime(name, (written_at, written_at))  # a folder's snapshot depends on these times


def draft_model() -> Any:
    """A model object whose view is not applied."""
    import tondo.features as f
    from tondo.training import CanvasModel, Gates, RollingSplit, Spine

    schema = {"rider": str, "dock": int, "minutes": float, "heading": list[float], "at": "time"}
    rides = f.Source("rides", table="lake.rides", event_time="at", schema=schema)
    pace = f.FeatureView(
        "pace",
        entity=f.Entity("rider", key="rider"),
        source=rides,
        features={"mean": f.mean(f.col("minutes")).over(f.days(14))},
    )
    return CanvasModel(
        family="fleet.sketch",
        service=[pace, "riding:rides_7d"],
        spine=Spine(rides, label=f.col("minutes") > 20),
        split=RollingSplit(f.days(21), f.days(7), f.days(7)),
        gates=Gates(min_primary=0.0, max_calibration_error=1.0),
        rounds=3,
    )
