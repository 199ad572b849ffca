"""Serves generated models and requests, through outages, erasures and new versions.

As a script, it prints a digest of each case's responses and log, with the code of a release.
"""

import hashlib
import json
from random import Random
from types import SimpleNamespace

import numpy as np
import pyarrow as pa

import tondo.features as f
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.library import Library, resolve
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.errors import Unavailable
from tondo.features.online.loading.tail_cells import tail_cells
from tondo.features.online.memory import MemoryStore
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.erasure_mask import Subject, ViewMask
from tondo.features.online.store import Head, Version
from tondo.features.online.view_ids import view_id
from tondo.features.testing import ManualClock
from tondo.serving.inputs.plan import request_shape
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.model import LoadedModel, RespondingVersion
from tondo.serving.monitoring.metrics import NullMetrics
from tondo.serving.prediction_logs.buffer import BufferedLog
from tondo.serving.prediction_logs.spool import read_batch
from tondo.serving.predictor import Loaded, Predictor
from tondo.training.package.batch_inputs import compile_batch
from tondo.training.package.columns import compile_rows, matrix_columns

CASES = 40
COLUMNS = {"user": str, "item": str, "x": float, "n": int, "word": str, "at": "time"}
SOURCE = f.Source("events", table="lake.events", stream="events", event_time="at", schema=COLUMNS)


def random_plan(random):
    x, n, word = map(f.col, ("x", "n", "word"))
    kinds = [f.count(), f.sum(x), f.sum(n), f.mean(x), f.min(n), f.max(x), f.last(x), f.last(word)]
    kinds += [f.stddev(x), f.count().where(x > 0.0), f.last(x, 3), f.distinct(word)]
    views = []
    for key in ("user", "item"):
        features = {"total": f.sum(x).over(f.days(1)), "twice": f.ref("total") * 2.0}
        for number, kind in enumerate(random.choices(kinds, k=5)):
            window = random.choice([None, f.hours(1), f.days(1), f.days(7)])
            features[f"f{number}"] = kind.over(window) if window else kind
        if random.random() < 0.5:
            features |= {
                "decayed": f.decayed_sum(x, f.hours(1)),
                "recent": f.mean(x).over(f.events(3)),
            }
        entity, ttl = f.Entity(key, key=key), random.choice([None, f.days(8)])
        views.append(
            f.FeatureView(f"{key}s", entity=entity, source=SOURCE, features=features, ttl=ttl)
        )
    gap = {"gap": f.col("price") - f.ref("users:total")}
    members = [*views, f.RequestView("asked", request={"price": float}, features=gap)]
    service = f.FeatureService("svc", members, max_staleness=random.choice([None, f.hours(2)]))
    return resolve(Library.from_definitions([service]), "svc")


class Case(MemoryStore):
    """A store and a predictor. Each step is a method."""

    def __init__(self, seed):
        super().__init__()
        self.random, self.clock = Random(seed), ManualClock(1_000 * DAY)
        self.plan, self.is_down, self.number = random_plan(self.random), False, 0
        self.models, self.responses, self.batches = {}, [], []
        self.reader = FeatureReader(self.plan, self, cache_us=MINUTE, clock=self.clock)
        self.log = BufferedLog(SimpleNamespace(write=lambda *each: self.batches.append(each[2])))
        self.predictor = Predictor(self.clock, self.log, NullMetrics(), self.models)

    def read(self, entities, at):
        if self.is_down:
            raise Unavailable("the store is down")
        return super().read(entities, at)

    def cells(self, view, start, end):
        choice, between = self.random.choice, self.random.randrange
        rows = [
            {"user": choice("abcd"), "item": choice("efgh"), "at": between(start, end)}
            | {
                "x": choice([None, 0.1, between(-999, 999) / 7]),
                "n": between(9),
                "word": choice("uvw"),
            }
            for _ in range(between(1, 25))
        ]
        return tail_cells(view, events_table(SOURCE, rows), end)

    def materialize(self):
        self.number, now = self.number + 1, self.clock.now()
        for part in self.plan.views:
            version = Version(view_id(part.view), self.number, cut := now - HOUR, 1)
            self.write_tail(version, self.cells(part.view, cut - 9 * DAY, cut))
            self.write_head(
                version, 0, self.cells(part.view, cut, now), Head(self.number, now - 1, now)
            )
            self.publish(version)

    def deploy(self):
        texts = {each.column: [*"uuuvv"] for each in self.plan.outputs if each.dtype == "str"}
        columns, number = matrix_columns(self.plan, train=pa.table(texts)), len(self.models) + 1
        prepare, desired = compile_rows(self.plan, columns), DesiredModel("m", number, "", "d")
        runtime = SimpleNamespace(predict=lambda matrix: np.array([*map(score, matrix)]))
        about = RespondingVersion("m", number), "d", request_shape(self.plan), self.reader
        many = compile_batch(self.plan, columns, prepare)
        self.models[desired.key] = LoadedModel(*about, prepare, runtime, prepare_many=many)
        self.predictor.swap(Loaded({"m": desired}, {}))

    def wait(self):
        self.clock.advance(self.random.choice([SECOND, 57 * SECOND, 10 * MINUTE, 3 * HOUR]))

    def fail_or_recover(self):
        self.is_down = not self.is_down and self.random.random() < 0.6

    def erase_or_finish(self):
        keys = frozenset({(self.random.choice("abcd"),)})
        subjects = (Subject(f.Entity("user", key="user"), keys, (("user",),)),)
        masks = {
            view_id(part.view): ViewMask(subjects)
            for part in self.plan.views
            if part.role == "users"
        }
        self.reader.set_mask(masks if self.random.random() < 0.4 else {})

    def predict(self):
        choice = self.random.choice
        rows = [
            {
                "entities": {"user": choice("abcdz"), "item": choice([*"efghz", None])},
                "request": {"price": choice([None, 2, 0.5])},
            }
            for _ in range(choice([1, 1, 3, 40]))
        ]
        request_id = f"r{len(self.responses)}"
        self.responses.append(
            self.predictor.predict("m", {"rows": rows}, request_id, explain=len(rows) == 3)
        )


def score(row):
    """Depends on every input, as trees would not."""
    return int(digest(row.tobytes()), 16) / 16**12


def digest(data):
    return hashlib.sha256(json.dumps(data, default=str).encode()).hexdigest()[:12]


def run(seed):
    """Returns a case's responses and logged rows."""
    case = Case(seed)
    changes = [case.materialize, case.deploy, case.wait, case.fail_or_recover, case.erase_or_finish]
    for step in changes[:2] + case.random.choices(
        [*changes, case.predict], [1, 1, 3, 2, 1, 12], k=40
    ):
        step()
    case.log.flush()
    tables = (read_batch(each).drop(["latency_us"]) for each in case.batches)
    return case.responses, [row for table in tables for row in table.to_pylist()]


if __name__ == "__main__":
    print(json.dumps([" ".join(map(digest, run(seed))) for seed in range(CASES)], indent=0))
