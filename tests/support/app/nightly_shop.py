"""A shop that loads its orders every night, and a control loop whose jobs run in this process."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import numpy as np
import pandas as pd

from tondo.app.client.local import local_store
from tondo.app.errors import TondoError
from tondo.app.installation.compose import open_platform
from tondo.app.installation.jobs.outcomes import JobOutcome
from tondo.app.models.automation import (
    DERIVED_TABLES,
    STEPS,
    Backlogs,
    ExternalChanges,
    PredictionScheduler,
    RefreshScheduler,
    TrainingScheduler,
)
from tondo.app.models.batch import find_late_inputs
from tondo.app.models.runs import run_in_process
from tondo.app.monitoring.alerts.service.automation_alerts import refresh_alerts, waiting_alerts
from tondo.app.times import parse_time
from tondo.features.durations import DAY, MINUTE
from tondo.features.testing import ManualClock

START, HISTORY = parse_time("2026-01-01T00:00:00Z"), 40
FAMILY = "shop.returns"
DEFINITIONS = """
from datetime import datetime

import tondo.features as f

customer = f.Entity("customer", key="customer_id")
orders = f.Source(
    "orders", table="lake.orders", event_time="ts", event_id="order_id",
    schema={"order_id": str, "customer_id": str, "amount": float, "returned": bool, "ts": datetime},
)
clicks = f.Source(
    "clicks", table="lake.clicks", event_time="ts",
    schema={"customer_id": str, "seconds": float, "ts": datetime},
)
visits = f.Source(
    "visits", table="lake.visits", event_time="ts",
    derived=f.Select("SELECT * FROM clicks WHERE seconds > 1", inputs=[clicks], lookback=0),
)
browsing = f.FeatureView(
    "browsing", entity=customer, source=visits,
    features={"seconds": f.mean(f.col("seconds")).over(f.days(2)), "n": f.count().over(f.days(1))},
)
order = f.RequestView("order", request={"amount": float}, features={"amount": f.col("amount")})
risk = f.FeatureService("risk", [browsing, order])
habits = f.FeatureService("habits", [browsing])
"""
MODEL = """
from tondo.features import days
from tondo.training import CanvasModel, Gates, RollingSplit, Spine

MODEL = CanvasModel(
    family="shop.{name}", service="{service}", rounds=8, gates=Gates(max_loss=1.0),
    spine=Spine("lake.orders", time="ts", label="returned"),
    split=RollingSplit(train=days(20), validate=days(5), test=days(5)),
)
"""
NIGHTLY = f'predict: {FAMILY}, spine: lake.orders, out: lake.scores, cron: "0 2 * * *"'


def rows_of(day: int, start: int = START) -> dict[str, pd.DataFrame]:
    """Returns a day's rows by source. Long visits and large amounts lead to returns."""
    random = np.random.default_rng(day)

    def events(count: int) -> pd.DataFrame:
        times = start + day * DAY + np.sort(random.integers(0, DAY, count))
        return pd.DataFrame({"ts": pd.to_datetime(times, unit="us", utc=True)}).assign(
            customer=random.integers(0, 20, count)
        )

    clicks, orders = events(300), events(60).assign(amount=random.uniform(0, 100, 60).round(2))
    clicks["seconds"] = random.exponential(1 + clicks.customer)
    orders["returned"] = orders.amount / 100 + orders.customer / 20 + random.normal(0, 0.2, 60) > 1
    orders["order_id"] = [f"{day}-{number}" for number in range(60)]
    return {
        name: rows.assign(customer_id="c" + rows.pop("customer").astype(str))
        for name, rows in {"clicks": clicks, "orders": orders}.items()
    }


def write_project(folder: Path, **resources: str) -> Path:
    """Writes the project, with resources given as ``Kind_name=spec``."""
    for name, service in {"returns": "risk", "churn": "habits"}.items():
        (folder / "models" / name).mkdir(parents=True, exist_ok=True)
        (folder / "models" / name / "model.py").write_text(MODEL.format(name=name, service=service))
    (folder / "definitions.py").write_text(DEFINITIONS)
    documents = [
        f"apiVersion: tondo/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"
        for address, spec in {"Project_shop": "", **resources}.items()
        for kind, name in [address.split("_")]
    ]
    (folder / "project.yaml").write_text("---\n".join(documents))
    return folder


class Killed(BaseException):
    """Ends a job as a signal would: no handler for errors sees it."""


class Jobs:
    """Runs a job between two rounds of the control loop."""

    def __init__(self, run) -> None:
        self.run, self.pending, self.outcomes = run, {}, {}

    def start(self, name, *flags):
        self.pending[name] = flags
        return True

    def outcome(self, name):
        return None if name in self.pending else self.outcomes[name]

    def finish(self) -> list[str]:
        pending, self.pending = self.pending, {}
        for name, flags in pending.items():
            self.outcomes[name] = JobOutcome("killed", transient=True)
            with suppress(Killed):
                try:
                    self.run(name, *flags)
                    self.outcomes[name] = JobOutcome()
                except TondoError as error:
                    self.outcomes[name] = JobOutcome(error.what)
        return [*pending]


class NightlyShop:
    """The applied project with its history and a champion, shortly after midnight."""

    def __init__(self, folder: Path, start: int = START, **resources: str) -> None:
        self.clock, self.folder = ManualClock(start + HISTORY * DAY + MINUTE), folder / "shop"
        self.platform = replace(open_platform(), clock=self.clock)
        self.store, self.start = local_store(self.platform), start
        self.apply()
        history = [rows_of(day, start) for day in range(HISTORY)]
        for name in ("clicks", "orders"):
            self.store.ingest(name, pd.concat([rows[name] for rows in history], ignore_index=True))
        self.derive("visits")
        self.store.train(FAMILY, promote=True, local=True)
        self.apply(**resources)
        self.steps, self.trainings, self.log = [], [], []
        self.jobs = {
            "derive": Jobs(self.derive),
            "predict": Jobs(self.predict),
            "run": Jobs(lambda *call: self.steps.append(call)),
        }
        self.restart()

    def apply(self, **resources: str):
        return self.store.apply(write_project(self.folder, **resources))

    def load(self, day: int, *sources: str) -> None:
        for name in sources or ("clicks", "orders"):
            self.store.ingest(name, rows_of(day, self.start)[name])

    def derive(self, source: str, *flags: str) -> None:
        self.store.derive(source, skip_check=True)

    def predict(self, schedule: str, span: str) -> None:
        for run in self.store.backfill(schedule, span, dry_run=False)["runs"]:
            if run["version"] is None:
                raise TondoError(run["why"])

    def restart(self) -> None:
        """Forgets what the control loop has in memory."""
        self._checks = {}

    def tick(self) -> list[str]:
        """Runs a round of the control loop and then its jobs, which it returns."""
        self.clock.advance(MINUTE)
        platform, clock, jobs = self.platform, self.clock, self.jobs
        with platform.catalog_writer("a test") as catalog:
            external = ExternalChanges(platform)
            find = partial(find_late_inputs, platform)
            PredictionScheduler(catalog, clock, jobs["predict"], find, 5 * MINUTE, self._checks)()
            RefreshScheduler(catalog, clock, jobs["run"], kind=STEPS)()
            TrainingScheduler(platform, catalog, self.trainings.append, external)()
            backlog = Backlogs(platform, catalog, external).for_source
            RefreshScheduler(catalog, clock, jobs["derive"], backlog, DERIVED_TABLES)()
            now = clock.now()
            self.alerts = [
                *waiting_alerts(catalog, now),
                *refresh_alerts(catalog, "prediction", now),
            ]
        started = [kind for kind, each in jobs.items() for _ in each.finish()]
        while self.trainings:
            started.append("train")
            run_in_process(platform, self.trainings.pop(), lambda *_: None)
        self.log += started
        return started

    def run_at(self, day: int, minutes: int) -> list[str]:
        """Moves the clock, and returns the jobs that run until the loop is idle."""
        self.clock.advance(max(0, self.start + day * DAY + minutes * MINUTE - self.clock.now()))
        self.log, idle_rounds = [], 0
        while idle_rounds < 3:
            idle_rounds = 0 if self.tick() else idle_rounds + 1
        return self.log

    def status(self, schedule: str):
        with self.platform.catalog() as catalog:
            return catalog.get("Schedule", schedule).status

    def table(self, name: str = "lake.scores") -> pd.DataFrame:
        return self.platform.lake().scan(name).to_pandas()
