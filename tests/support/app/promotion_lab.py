"""A project whose versions differ in quality, and a platform for it that needs no Ray."""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pandas as pd
from sklearn.metrics import roc_auc_score

import tondo
from tests.support.app.control_bench import Judge
from tondo.app.catalog.deployment_status import progress_from_status
from tondo.app.cluster.lifecycle.service.loop.plane import ControlPlane
from tondo.app.cluster.lifecycle.service.loop.world import MemoryClusterRuntime
from tondo.app.models.automation.service.external_changes import ExternalChanges
from tondo.app.models.automation.service.rules import create_rule_engine
from tondo.app.models.automation.service.schedules import TrainingScheduler
from tondo.app.models.runs.service import training
from tondo.features.durations import MINUTE
from tondo.features.testing import ManualClock

FAMILY = "p.m"
TEST_START = pd.Timestamp("2026-02-20", tz="UTC")
_DEFINITIONS = """from datetime import datetime
import tondo.features as f
columns = dict(ts=datetime, a=float, b=float, c=float, d=float, city=str, bad=bool, late=bool)
orders = f.Source("orders", table="lake.orders", event_time="ts", schema=columns)
r = f.RequestView("r", request=dict.fromkeys("abc", float), features={{n: f.col(n) for n in "abc"}})
more = f.RequestView("more", request={{"d": float}}, features={{"d": f.col("d")}})
where = f.RequestView("where", request={{"city": str}}, features={{"city": f.col("city")}})
past = f.FeatureView("past", entity=f.Entity("town", key="city"), source=orders, features={{
    "last_bad": f.last(f.col("bad"))}})
svc = f.FeatureService("svc", [{views}])
"""
_MODEL = """from datetime import UTC, datetime
from definitions import *
from tondo.training import *
def day(month, number): return datetime(2026, month, number, tzinfo=UTC)
spine = Spine(orders, time="ts", label={label!r}, label_delay={delay}, where={where})
ends = day(1, 1), day(2, 10), day(2, 20), day(3, 2)
split = {split}
MODEL = CanvasModel(family="p.m", service="svc", spine=spine, split=split, rounds={rounds},
    early_stopping=0, parameters={{"max_depth": 1}}, gates=Gates({gates}), {options})
"""


def orders(seed=0, count=2_400, cities=("b", "c", "d")):
    """Each of a, b and c adds to the label, so more rounds of stumps give a better model."""
    random = np.random.default_rng(seed)
    a, b, c, d, noise = random.normal(size=(5, count))
    seconds = np.sort(random.integers(0, 60 * 86_400, count))
    return pd.DataFrame(
        {"ts": pd.Timestamp("2026-01-01", tz="UTC") + pd.to_timedelta(seconds, unit="s")}
        | {"a": a, "b": b, "c": c, "d": d, "city": random.choice(cities, count)}
        | {"bad": a + b + c + noise / 3 > 0, "late": a - b + noise / 3 > 0}
    )


@dataclass(frozen=True)
class Files:
    """What the project's files say."""

    rounds: int = 2
    label: str = "bad"
    views: str = "r"
    gates: str = ""
    options: str = ""
    delay: str = "0"
    where: str = "None"
    split: str = "TimeSplit(*zip(ends, ends[1:]))"
    project: str = "{}"
    resources: str = ""


class Lab:
    """An installation. ``settle`` does what a running platform would, with its jobs in turn."""

    def __init__(self, folder: Path, rows=None, **files):
        self.folder, self.project = folder, folder / "p"
        (self.project / "models" / "m").mkdir(parents=True)
        self.store, self.files = tondo.open(folder / "home", project="p"), Files()
        self.platform, self.world = self.store._transport.platform, MemoryClusterRuntime()
        self.rows, self.jobs, self.minutes = orders() if rows is None else rows, [], 0
        self.apply(**files)
        if len(self.rows):
            self.store.ingest("orders", self.rows)

    def edit(self, **changes):
        files = self.files = replace(self.files, **changes)
        header = "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: p, owner: me}\n"
        (self.project / "project.yaml").write_text(f"{header}spec: {files.project}\n")
        (self.project / "resources.yaml").write_text(files.resources)
        (self.project / "definitions.py").write_text(_DEFINITIONS.format(**vars(files)))
        (self.project / "models/m/model.py").write_text(_MODEL.format(**vars(files)))

    def apply(self, **changes):
        self.edit(**changes)
        return self.store.apply(self.project)

    def train(self, **options):
        return self.store.train(FAMILY, local=True, project=self.project, **options)

    @property
    def champion(self):
        versions = self.store.models(FAMILY)
        return next((each["version"] for each in versions if "champion" in each["aliases"]), None)

    def auc(self, version):
        """By scikit-learn, on the test period."""
        rows = self.rows[self.rows.ts >= TEST_START]
        scores = self.store.predict_rows(f"{FAMILY}:{version}", rows, time="ts")["prediction"]
        return roc_auc_score(rows.bad, scores)

    def progress(self, deployment):
        with self.platform.catalog() as catalog:
            return progress_from_status(catalog.get("Deployment", deployment).status)

    @contextmanager
    def plane(self):
        """The control plane, with a clock that is further ahead each time, to skip its waits."""
        self.minutes += 1
        clock = ManualClock(self.platform.clock.now() + self.minutes * MINUTE)
        with (
            self.platform.catalog_writer("a test") as catalog,
            self.platform.gallery_writer("a test") as gallery,
        ):
            yield ControlPlane(
                *(catalog, gallery, self.platform.artifacts(), self.world, Judge()),
                clock=clock,
                state_file=self.folder / "serving.json",
                start_run=self.jobs.append,
            )

    def step(self):
        """One round of the control loop, its schedules and its rules, and then their jobs."""
        with self.plane() as plane:
            plane.step()
            platform, catalog, start = self.platform, plane.catalog, self.jobs.append
            TrainingScheduler(platform, catalog, start, ExternalChanges(platform))()
            create_rule_engine(platform, catalog, plane.gallery, start)()
        results = []
        while self.jobs:
            results.append(
                training.run_in_process(self.platform, self.jobs.pop(0), lambda *_: None)
            )
        return results

    def settle(self):
        results = self.step()
        while (more := self.step()) or (more := self.step()):
            results += more
        return results


def resource(kind, name, spec):
    return f"---\napiVersion: tondo/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {spec}\n"


def deployment(name, version="champion"):
    return resource("Deployment", name, f"{{family: p.m, model: {name}, version: {version}}}")
