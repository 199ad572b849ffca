"""Exports two forecasts whose service has a ``lag``. Run it with the code of release 1.0."""

import json
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import tondo

DEFINITIONS = """import tondo.features as f
sales = f.Source("sales", table="lake.sales", event_time="day",
    schema={"shop": str, "day": "time", "units": float})
units = f.col("units")
past = f.FeatureView("past", entity=f.Entity("shop", key="shop"), source=sales, features={
    "last": f.last(units), "mean_3": f.mean(units).over(f.events(3)),
    "mean_7d": f.mean(units).over(f.days(7)), "decayed": f.decayed_sum(units, f.days(3)),
    "idle": (f.query_time() - f.last(f.col("day"))) / f.days(1),
    "change": f.ref("last") - f.ref("mean_7d")})
options = {"lag": f.days(2) - f.hours(12), "clock": "replay"}
rows = f.FeatureService("rows", ["past:last", "past:mean_3"], **options)
times = f.FeatureService("times", [past], **options)
"""
MODEL = """from definitions import *
from tondo.training import CanvasModel, RollingSplit, Spine
MODEL = CanvasModel(family="p.{0}", service="{0}", rounds=3, answer="value",
    spine=Spine(sales, label="units"),
    split=RollingSplit(train=f.days(60), validate=f.days(15), test=f.days(15)))
"""
END = datetime(2026, 6, 1, tzinfo=UTC)
SALES = [
    {"shop": shop, "day": END - timedelta(days=age), "units": float(size + age % 7 + age % 3)}
    for shop, size in (("a", 10), ("b", 30), ("c", 50))
    for age in range(1, 101)
]
REQUEST = {"shop": "b"}


def write_project(folder: Path) -> None:
    """Writes the project, with a model for each service."""
    for name in ("rows", "times"):
        (folder / "models" / name).mkdir(parents=True)
        (folder / "models" / name / "model.py").write_text(MODEL.format(name))
    (folder / "definitions.py").write_text(DEFINITIONS)
    (folder / "project.yaml").write_text(
        "{apiVersion: tondo/v1, kind: Project, metadata: {name: p}}"
    )


def export_models(folder: Path, out: Path) -> None:
    """Trains both models in a new home, and exports them with their features."""
    write_project(folder / "p")
    store = tondo.open(folder / "home")
    store.apply(folder / "p")
    store.ingest("sales", SALES)
    store.materialize("past", until=END)
    for name in ("rows", "times"):
        store.train(f"p.{name}", local=True)
        store.export_model(f"p.{name}:1", out / f"{name}.tondo", features="all")


if __name__ == "__main__":
    folder, out = map(Path, sys.argv[1:])
    out.mkdir()
    export_models(folder, out)
    answers = {
        path.stem: tondo.load(path).predict(REQUEST, at=END)["predictions"]
        for path in sorted(out.glob("*.tondo"))
    }
    (out / "predictions.json").write_text(json.dumps(answers) + "\n")
