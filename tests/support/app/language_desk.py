"""A help desk that fine-tunes a tiny language model, and hosts it without Ray."""

from __future__ import annotations

import random
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pyarrow as pa

from tests.support.tiny_models import save_tiny_model
from tondo.app.client.local import local_store
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features.testing import ManualClock

FAMILY, START = "desk.triage", datetime(2024, 1, 1, tzinfo=UTC)
FILES = {
    "project.yaml": "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: desk}\n",
    "definitions.py": """
from tondo import features as f

customer = f.Entity("customer", key="customer_id")
columns = {"customer_id": str, "at": "time", "text": str, "amount": float, "reply": str}
tickets = f.Source("tickets", table="lake.tickets", event_time="at", schema=columns)
features = {
    "is_repeat": f.count().over(f.days(90)) > 0,
    "mean_amount": f.mean(f.col("amount")).over(f.days(90)),
}
history = f.FeatureView("history", entity=customer, source=tickets, features=features)
ticket = f.RequestView(
    "ticket", request={"text": str, "amount": float}, features={"size": f.col("amount") * 2}
)
routing = f.FeatureService("routing", [history, ticket])
""",
    "models/triage/model.py": """
from tondo.features import days
from tondo.training import CanvasModel, Gates, RollingSplit, Spine

MODEL = CanvasModel(
    "desk.triage", "routing", Spine("lake.tickets", time="at", label="reply"),
    RollingSplit(days(40), days(5), days(10)), framework="language", rounds=60,
    parameters={"base": "../base", "prompt": "{{text}} {{is_repeat}}", "learning_rate": 0.01},
)
""",
}


def tickets(count=240):
    """Returns four tickets a day. Those of customers who have written before are urgent."""
    rng, seen, rows = random.Random(0), set(), []
    for number in range(count):
        customer = f"c{rng.randrange(number + 1)}"
        topic, team = rng.choice([("invoice", "billing"), ("parcel", "shipping")])
        row = {"customer_id": customer, "at": START + timedelta(hours=6 * number)}
        row |= {"text": f"Where is my {topic}?", "amount": float(rng.randrange(9))}
        rows.append(row | {"reply": f"{team}, {'urgent' if customer in seen else 'normal'}"})
        seen.add(customer)
    return pa.Table.from_pylist(rows)


class LanguageDesk:
    def __init__(self, folder: Path):
        self.folder, self.project = folder, folder / "desk"
        self.base = save_tiny_model(folder / "base")
        self.clock = ManualClock(int((START + timedelta(days=60)).timestamp()) * 10**6)
        settings = load_settings(environ={"TONDO_HOME": str(folder / "home")})
        self.platform = Platform(settings, self.clock)
        self.store = local_store(self.platform)
        for name, text in FILES.items():
            (self.project / name).parent.mkdir(parents=True, exist_ok=True)
            (self.project / name).write_text(text)
        self.store.apply(self.project)
        self.store.ingest("tickets", tickets())

    def edit(self, file, old, new):
        path = self.project / file
        assert old in path.read_text()
        path.write_text(path.read_text().replace(old, new))

    def train(self, promote=False, **settings):
        return self.store.train(FAMILY, local=True, promote=promote, **settings)

    def package(self, version):
        with self.platform.gallery() as gallery:
            return self.platform.artifacts().path(gallery.get(FAMILY, version).digest)
