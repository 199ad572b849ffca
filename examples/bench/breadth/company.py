"""A generated installation: one model with real data, among many other views and models."""

from __future__ import annotations

import itertools
import time
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

import tondo
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import make
from tondo.app.installation.compose import platform_at
from tondo.features.durations import DAY
from tondo.training.gallery import Metric, ModelVersion

VIEWS_PER_FILE, _EVENTS_PER_ENTITY, _DAYS = 10, 50, 60
_ENTITY = """
from tondo.features import Entity

customer = Entity("customer", key="id")
"""
_TEAM = """
import tondo.features as f
from entities import customer

schema = {{"id": str, "at": "time", "x": float, "y": float}}
source = f.Source("s{team}", table="lake.s{team}", event_time="at", schema=schema)
x = f.col("x")
views = [
    f.FeatureView(
        f"v{team}_{{view}}",
        entity=customer,
        source=source,
        features={{
            f"{{name}}_{{days}}d": aggregation.over(f.days(days))
            for name, aggregation in (("sum", f.sum(x + view)), ("mean", f.mean(x + view)))
            for days in (1, 3, 7, 14, 30 + {extra_days} * (view == 9))
        }},
    )
    for view in range({views})
]
service{team} = f.FeatureService("service{team}", views[:{served}])
others{team} = f.FeatureService("others{team}", views[{served}:])
"""
_MODEL = """
from tondo.features import days
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    family="bench.spend",
    service="service0",
    spine=Spine(table="lake.s0", time="at", label="y", label_delay=0),
    split=RollingSplit(days(20), days(5), days(5)),
    answer="value",
    rounds=50,
)
"""


@dataclass(frozen=True, slots=True)
class Size:
    """The number of views, each with ten features, of models, and of one source's rows."""

    views: int
    models: int
    rows: int


class Company:
    """Builds the installation and its project ``bench`` in a folder."""

    def __init__(self, folder: Path, size: Size) -> None:
        self.home, self.project, self.size = folder / "home", folder / "bench", size
        self._rng, self._numbers = np.random.default_rng(0), itertools.count(1)
        self._now = int(time.time()) * 1_000_000
        self.number = 0
        """Differs for each call, which uses it for the names that must be new."""
        self.url = self.key = self.request_id = ""
        """Those of the running platform, and of a prediction that it has logged."""
        self._write_project()
        self.store = store = tondo.open(self.home, project="bench")
        store.apply(self.project)
        self.events, self.spine = self.write_events(size.rows), folder / "spine.parquet"
        rows = pq.read_table(self.events, columns=["id", "at"]).slice(0, size.rows // 10)
        pq.write_table(rows.rename_columns(["id", "event_time"]), self.spine)
        self.keys = rows.select(["id"])
        store.ingest("s0", self.events)
        for view in ("v0_0", "v0_1"):
            store.materialize(view)
        runs = [
            store.train("bench.spend", project=self.project, local=True, rounds=n) for n in (50, 60)
        ]
        self.run, self.set = runs[0]["run"], store.sets()[0]["id"]
        store.promote("bench.spend:1", force=True, reason="benchmark")
        self._add_other_models()

    def advance(self) -> None:
        """Prepares for another call."""
        self.number = next(self._numbers)

    @property
    def other_id(self) -> str:
        """A customer for the current call to erase, which is never the first."""
        return f"c{1 + self.number % (self.size.rows // _EVENTS_PER_ENTITY - 1)}"

    def path(self, suffix: str) -> Path:
        """Returns the file of the current call."""
        return self.home.parent / f"{self.number}{suffix}"

    def write_events(self, count: int) -> Path:
        """Writes new events to the current call's Parquet file."""
        rng, entities = self._rng, self.size.rows // _EVENTS_PER_ENTITY
        ids, x = rng.integers(0, entities, count), rng.gamma(2.0, 20.0, count)
        times = self._now - rng.integers(1, _DAYS * DAY, count)
        columns = {
            "id": np.strings.add("c", ids.astype(str)),
            "at": pa.array(times, pa.timestamp("us", "UTC")),
            "x": x + ids % 7 * 10,
            "y": ids % 7 + rng.normal(0, 1, count),
        }
        pq.write_table(pa.table(columns), path := self.path(".parquet"))
        return path

    def write_team(self, team: int, extra_days: int = 0) -> None:
        """Writes a source and its views. The last view's longest window gets ``extra_days``."""
        text = _TEAM.format(team=team, extra_days=extra_days, views=VIEWS_PER_FILE, served=2)
        (self.project / f"team{team}.py").write_text(text)

    def _write_project(self) -> None:
        (self.project / "models" / "spend").mkdir(parents=True)
        (self.project / "models" / "spend" / "model.py").write_text(_MODEL)
        (self.project / "project.yaml").write_text(
            "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: bench, owner: bench}\n"
        )
        (self.project / "entities.py").write_text(_ENTITY)
        for team in (teams := range(self.size.views // VIEWS_PER_FILE)):
            self.write_team(team)
        imports = (f"from team{team} import service{team}, others{team}\n" for team in teams)
        (self.project / "definitions.py").write_text("".join(imports))

    def _add_other_models(self) -> None:
        """Registers versions without packages, because training thousands would take hours."""
        platform, names = platform_at(self.home), [f"other.m{n}" for n in range(self.size.models)]
        teams = itertools.cycle(range(self.size.views // VIEWS_PER_FILE))
        families = [
            make("ModelFamily", name, {"service": f"others{team}"}, owner="bench", project="other")
            for name, team in zip(names, teams, strict=False)
        ]
        with platform.catalog_writer("bench breadth") as catalog:
            catalog.write([Put(each, 0) for each in (make("Project", "other", {}), *families)])
        with platform.gallery_writer("bench breadth") as gallery:
            for number, name in enumerate(names):
                metrics = (Metric("auc", 0.5 + number % 50 / 100, "test"),)
                digest = f"{number:064x}"
                gallery.create(
                    ModelVersion(name, digest, name, metrics=metrics, primary_metric="auc")
                )
