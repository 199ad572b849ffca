"""Writes projects and their home, from format 2 on: ``write_home FORMAT FOLDER``.

Run it with the code of the release; see README.md. It needs neither Ray nor a Kafka broker.
"""

from __future__ import annotations

import json
import os
import sys
from contextlib import chdir
from pathlib import Path

import tondo
from tests.released import cafe_project, fleet_project, internals
from tests.released.replay import enter, run_steps, set_clock

WRITTEN_AT = "2026-12-26T09:00:00Z"
CUSTOMERS = 6

DEFINITIONS = '''"""What customers of a shop order and send back."""

from tondo.features import Entity, FeatureService, FeatureView, RequestView, Source
from tondo.features import approx_distinct, col, count, days, last, mean

customer = Entity("customer", key="customer")
orders = Source(
    "orders",
    table="lake.orders",
    stream="orders",
    event_time="ordered_at",
    available_at="known_at",
    event_id="order",
    partitions=2,
    bucket_by="customer",
    schema={
        "order": str,
        "customer": str,
        "amount": float,
        "returned": bool,
        "ordered_at": "time",
        "known_at": "time",
    },
)
spending = FeatureView(
    "spending",
    entity=customer,
    source=orders,
    owner="risk",
    features={
        "orders": count(),
        "orders_30d": count().over(days(30)),
        "mean_30d": mean(col("amount")).over(days(30)),
        "return_share": mean(col("returned")),
        "last_amounts": last(col("amount"), k=3),
        "amounts": approx_distinct(col("amount")),
    },
)
basket = RequestView("basket", request={"amount": float}, features={"amount": col("amount")})
returns = FeatureService("returns", [
    "spending:orders", "spending:orders_30d", "spending:mean_30d", "spending:return_share", basket,
])
'''
DEFINITIONS_V3 = """
visits = Source(
    "visits",
    table="lake.visits",
    stream="kafka://broker.invalid:9092/visits",
    event_time="visited_at",
    schema={"visit": str, "customer": str, "visited_at": "time"},
)
visiting = FeatureView("visiting", entity=customer, source=visits, features={"visits": count()})
tickets = Source(
    "tickets",
    table="lake.tickets",
    stream="tickets",
    event_time="opened_at",
    event_id="ticket",
    schema={"ticket": str, "customer": str, "agent": str, "opened_at": "time"},
    joins=[spending],
)
agent = Entity("agent", key="agent")
workload = FeatureView(
    "workload",
    entity=agent,
    source=tickets,
    features={"tickets": count(), "customer_orders": mean(col("spending__orders"))},
)
"""
MODEL = '''"""Will an order come back?"""

from datetime import UTC, datetime

from tondo.features import col
from tondo.training import CanvasModel, Gates, Spine, TimeSplit
{step}
MONTHS = [datetime(2026, month, 1, tzinfo=UTC) for month in range(7, 13)]
MODEL = CanvasModel(
    family="shop.{name}",
    service="returns",
    spine=Spine("lake.orders", time="ordered_at", label=col("returned")),
    split=TimeSplit((MONTHS[0], MONTHS[3]), (MONTHS[3], MONTHS[4]), (MONTHS[4], MONTHS[5])),
    gates=Gates(min_primary=0.0, max_calibration_error=1.0),
    {arguments},
)
'''
PIPELINE_STEP = """from tondo.training import fit_sklearn


def train(context, dataset):
    from sklearn.impute import SimpleImputer
    from sklearn.linear_model import LogisticRegression
    from sklearn.pipeline import make_pipeline
    from sklearn.preprocessing import StandardScaler

    pipeline = make_pipeline(SimpleImputer(), StandardScaler(), LogisticRegression())
    return fit_sklearn(pipeline, dataset)

"""
CUSTOM_STEP = """from tondo.training import custom_model
from rule import Rule


def train(context, dataset):
    return custom_model(Rule, dataset, "models/custom/files")

"""
RULE = '''"""Large baskets come back more often."""


class Rule:
    def load(self, folder):
        self.scale = float((folder / "scale.txt").read_text())

    def predict(self, rows):
        return rows["basket__amount"] / (rows["basket__amount"] + self.scale)
'''
RESOURCES = [
    ("Project", "shop", "{tier: 2, owner: risk, members: {mia: owner}, slo: {p99_ms: 5000}}"),
    ("Quota", "shops", "{given: shop, deployments: 10}"),
    (
        "Deployment",
        "returned",
        "{family: shop.returned, model: returned, deadline: 30s, rollout: {steps: [50, 100]}}",
    ),
    ("Deployment", "trial", "{family: shop.returned, model: trial, version: 1, deadline: 30s}"),
    ("Deployment", "pipeline", "{family: shop.pipeline, model: pipeline, deadline: 30s}"),
    ("Monitor", "drift", "{family: shop.returned, window: 14d}"),
    ("Schedule", "weekly", '{family: shop.returned, cron: "0 3 * * MON"}'),
    ("Rule", "announce", "{given: shop.*, when: version, then: alert}"),
]
RESOURCES_V3 = [
    ("Deployment", "custom", "{family: shop.custom, model: custom, deadline: 30s}"),
    (
        "Chain",
        "blend",
        "{parts: [{name: a, model: pipeline}, {name: b, model: custom}], weights: {a: 3, b: 1}}",
    ),
]
EXPERIMENT = (
    "Experiment",
    "deeper",
    "{model: trial, arms: [{name: control, share: 0.5}, {name: deeper, version: 2, share: 0.5}],"
    " metrics: [{name: revenue, table: lake.orders, column: amount}]}",
)
GARDEN = '''"""What gardeners spend on seeds."""

from tondo.features import Entity, FeatureView, Source, col, sum

gardener = Entity("gardener", key="gardener")
seeds = Source(
    "seeds",
    table="lake.seeds",
    event_time="bought_at",
    schema={"gardener": str, "price": float, "bought_at": "time"},
)
{name} = FeatureView("{name}", entity=gardener, source=seeds, features={"total": sum(col("price"))})
'''
SEEDS = "gardener,price,bought_at\ng1,2.5,2026-11-01T00:00:00Z\ng1,4,2026-11-02T00:00:00Z\n"
PROMPT = """model: echo
messages: [{role: user, content: "Thank {{name}} for the order."}]
variables: {name: {type: text}}
"""
GATEWAY = """providers:
  echo: {schema: echo}
models:
  echo: {targets: [{provider: echo, model: echo}], policy: standard}
prices:
  echo: {input_usd_per_million: 1000, output_usd_per_million: 1000}
projects:
  shop: {usd_per_month: 20}
policies:
  standard:
    steps:
      - {step: secrets, action: refuse}
      - {step: pii, action: replace}
"""
MODELS_V5 = """models:
  unguarded: {targets: [{provider: echo, model: echo}]}
  head-waiter: {targets: [{provider: cluster, model: waiter}]}
"""
FEATURE_PROMPT = """model: echo
messages: [{role: user, content: "Thank {{guest}} for {{bills}} visits."}]
variables: {guest: {}, bills: {type: integer, feature: "paying:bills"}}
features: {service: regulars, entities: [guest]}
"""
KEYS_V5 = {
    "scoring": "keys create scoring --only models/returned",
    "lookup": "keys create lookup --only features/regulars",
    "sending": "keys create sending --only sources/orders",
    "viewer": "keys create viewer --role viewer",
    "developer": "keys create developer --role developer",
    "gardener": "keys create gardener --role developer --project garden",
    "cafe-owner": "keys create cafe-owner --role owner --project cafe",
    "cafe/till": "keys create cafe/till",
    "gateway-default": "llm keys create anyone",
    "gateway-cafe": "llm keys create barista --project cafe",
}
"""The command that creates each key, by the name under which the recording has its secret."""
QUESTIONS = "customer,amount,asked_at\n" + "".join(
    f"c{number % 8},{10 * number},2026-11-{number + 1:02d}T00:00:00Z\n" for number in range(12)
)
SPINE = "--spine questions.csv --time asked_at"
MESSAGES = '"model": "echo", "messages": [{"role": "user", "content": "Where is my order?"}]'
GUESTS = json.dumps(
    {"rows": [{"entities": {"guest": f"g{n}"}, "request": {"drink": "tea"}} for n in range(4)]}
)


def orders(numbers: range, month: int, *, streamed: bool = False) -> str:
    """Orders as CSV. Streamed ones get the time at which they became known from the log."""
    rows = ["order,customer,amount,returned,ordered_at,known_at\n"]
    for number in numbers:
        amount, customer = 5 + 37 * number % 101, number % CUSTOMERS
        at = f"2026-{month:02d}-{1 + number % 18:02d}T{number % 24:02d}:00:00Z"
        returned = str((amount + 10 * customer) % 3 == 0).lower()
        rows.append(f"o{number},c{customer},{amount},{returned},{at},{'' if streamed else at}\n")
    return "".join(rows)


def tickets(numbers: range) -> str:
    """Support tickets as CSV."""
    rows = (f"t{number},c{number % 4},a1,2026-12-26T08:00:00Z\n" for number in numbers)
    return "ticket,customer,agent,opened_at\n" + "".join(rows)


def documents(*resources: tuple[str, str, str]) -> str:
    """Resources as YAML, given their kinds, names and specs."""
    return "---\n".join(
        f"apiVersion: tondo/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {spec}\n"
        for kind, name, spec in resources
    )


def predict(model: str, customer: int) -> str:
    """The step that asks a served model about a customer."""
    body = {"entities": {"customer": f"c{customer}"}, "request": {"amount": 50.0}}
    return f"service POST /v1/models/{model}/predict {json.dumps(body)}"


def project_files(version: int) -> dict[str, str]:
    """The files of both projects, by their path from the first."""
    files = {
        "definitions.py": DEFINITIONS,
        "project.yaml": documents(*RESOURCES),
        "models/returned/model.py": MODEL.format(
            name="returned", step="", arguments='parameters={"max_depth": 2}, rounds=3'
        ),
        "models/pipeline/model.py": MODEL.format(
            name="pipeline", step=PIPELINE_STEP, arguments="train=train"
        ),
        "prompts/thanks.yaml": PROMPT,
        "prompts/thanks-again.yaml": PROMPT.replace("the order", "ordering"),
        "questions.csv": QUESTIONS,
        "streamed.csv": orders(range(500, 520), 12, streamed=True),
        "later.csv": orders(range(600, 610), 12, streamed=True),
        "history.csv": orders(range(280, 320), 7),
        "more-history.csv": orders(range(700, 705), 6),
        "../garden/definitions.py": GARDEN.replace("{name}", "sowing"),
        "../garden/project.yaml": documents(("Project", "garden", "{tier: 4}")),
        "../garden/seeds.csv": SEEDS,
        "../extra-monitor.yaml": documents(("Monitor", "extra", "{family: shop.pipeline}")),
    }
    for month in range(8, 12):
        rows = orders(range(month * 40, month * 40 + 40), month)
        files["history.csv"] += rows.partition("\n")[2]
    if version >= 3:
        files["definitions.py"] += DEFINITIONS_V3
        files["project.yaml"] = documents(*RESOURCES, *RESOURCES_V3)
        # From this format on, two projects may use the same name.
        files["../garden/definitions.py"] = GARDEN.replace("{name}", "spending")
        files["models/custom/model.py"] = MODEL.format(
            name="custom", step=CUSTOM_STEP, arguments="train=train"
        )
        files["models/custom/rule.py"] = RULE
        files["models/custom/files/scale.txt"] = "150\n"
        files["first-tickets.csv"] = tickets(range(3))
        files["tickets.csv"] = tickets(range(3, 6))
        files["later-tickets.csv"] = tickets(range(4, 9))
    return files


def write(name: str, text: str) -> None:
    """Writes a file, with its folders."""
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(text)


def run(*steps: str, keys: dict[str, str] | None = None, request_prefix: str = "logged") -> str:
    """Runs steps, which must succeed, and returns the answer of the last one as text."""
    outcomes = run_steps(steps, keys or {}, request_prefix)
    for step, outcome in zip(steps, outcomes, strict=True):
        if outcome["status"] not in (0, 200):
            raise SystemExit(f"{step}: {outcome}")
    return str(outcomes[-1]["answer"])


def fill_feature_store(version: int) -> None:
    """Applies both projects, with an earlier version of a view, and loads their data."""
    definitions = Path("definitions.py").read_text()
    for text in (definitions.replace("days(30)", "days(20)"), definitions):
        write("definitions.py", text)
        run("tondo apply . --yes")
    run(
        "tondo features ingest orders history.csv",
        "tondo features materialize spending",
        "tondo features ingest orders streamed.csv --stream",
        "tondo features erase customer --key customer=c5 --yes",
        "tondo features stats spending",
        f"tondo sets create {SPINE} --features returns",
    )
    if version >= 3:
        run(
            "topic visits 3",
            "tondo features materialize visiting",
            "topic visits 6",
            "tondo features ingest tickets first-tickets.csv --stream",
            "tondo features materialize workload",
            "tondo features ingest tickets tickets.csv --stream",
        )
    os.chdir("../garden")
    run(
        "tondo apply . --yes",
        "tondo features ingest seeds seeds.csv",
        f"tondo features materialize {'spending' if version >= 3 else 'sowing'}",
    )
    os.chdir("../shop")


def deploy_models(version: int) -> None:
    """Trains each model, and leaves a rollout and an experiment in progress."""
    run("tondo train shop.returned --local --promote --set max_depth=1")
    for name in ("pipeline", "custom") if version >= 3 else ("pipeline",):
        run(f"tondo train shop.{name} --local --promote")
    run(
        "reconcile",
        "tondo train shop.returned --local --set max_depth=3 --why deeper",
        "tondo models promote shop.returned:2 --force --reason deeper",
        "tondo models label shop.returned:1 team=risk",
    )
    write("experiment.yaml", documents(EXPERIMENT))
    run("tondo apply . --yes", "reconcile")


def use_gateway() -> str:
    """Stores a prompt with a score and spends some of a budget; returns the key."""
    run("tondo llm init")
    write(".tondo/llm/gateway.yaml", GATEWAY)
    key = run("tondo llm keys create robin --project shop --usd-per-month 5")
    run(
        "tondo llm keys create former",
        "tondo llm keys revoke former",
        "tondo llm prompts add thanks prompts/thanks.yaml",
    )
    internals.add_prompt_evaluation("thanks")
    run(f"gateway POST /v1/chat/completions {{{MESSAGES}}}", keys={"gateway": key})
    return key


def fill_cafe() -> None:
    """Leaves a derived table, online versions with three layers, and two models."""
    for name, text in cafe_project.files().items():
        write(name, text)
    write("project.yaml", documents(*cafe_project.RESOURCES))
    run("tondo apply . --yes")
    for file in ("history.csv", "g1.csv", "g2.csv"):
        run(
            f"tondo features ingest cups {file}",
            "tondo features derive bills",
            "tondo features materialize drinking paying",
        )
    run(
        "tondo train cafe.tea --local --promote",
        "tondo train cafe.pricey --local --promote",
        "reconcile",
    )


def fine_tune() -> None:
    """Trains an adapter for a random base model, whose weights are too large to be kept."""
    from tests.support.tiny_models import save_tiny_model

    base = save_tiny_model(Path("base"))
    run("tondo train cafe.waiter --local")
    (base / "model.safetensors").unlink()
    write("hosted.yaml", documents(*cafe_project.HOSTED_RESOURCES))
    run("tondo apply . --yes")


def export_models() -> None:
    """Writes files of each export format."""
    write("signing-key", run("tondo followers signing-key"))
    run(
        "tondo models export shop.returned:1 --out returned.zip",
        "tondo models export shop.returned:1 --features all --out returned.tondo",
        "tondo models export cafe.pricey:1 --out pricey.zip",
        "tondo models export cafe.tea:1 --out tea.zip",
        "tondo models export cafe.tea:1 --features keys.csv --out tea.tondo",
    )


def start_follower(keys: dict[str, str]) -> None:
    """Leaves a follower with predictions that it has not delivered."""
    write("../kiosk/key", run("tondo keys create kiosk --only follow/tea"))
    run("sync", f"follower POST /v1/models/tea/predict {GUESTS}", keys=keys, request_prefix="kiosk")


def fill_fleet() -> None:
    """Leaves an erasure that external tables keep incomplete, three served models and a draft."""
    for name, text in fleet_project.files().items():
        write(name, text)
    fleet_project.write_tables()
    write("project.yaml", documents(*fleet_project.RESOURCES))
    run(
        "tondo apply . --yes",
        "tondo features ingest rides rides.parquet",
        "tondo features ingest docks docks.parquet",
        "tondo features ingest fares fares.csv --stream",
        "tondo features materialize riding docking fined charged",
    )
    erase = f"tondo features erase rider --key rider={fleet_project.ERASED_RIDER} --yes -o json"
    (outcome,) = run_steps([erase], {}, "")
    if outcome["status"] != 1 or not isinstance(outcome["answer"], dict):
        raise SystemExit(f"{erase}: {outcome}")
    for name in ("active", "nearby", "long"):
        run(
            f"tondo train fleet.{name} --local",
            f"tondo models promote fleet.{name}:1 --force --reason first",
        )
    run("reconcile", "tondo features materialize riding docking fined charged", "reconcile")
    tondo.open(project="fleet").train(fleet_project.draft_model(), local=True)


def grant_access() -> dict[str, str]:
    """Stores keys of each kind, and prompts and gateway models that reach the cafe's data."""
    write(".tondo/llm/gateway.yaml", GATEWAY.replace("models:\n", MODELS_V5))
    write("prompts/regular.yaml", FEATURE_PROMPT)
    for name in ("regular", "cafe/regular", "garden/regular"):
        run(f"tondo llm prompts add {name} prompts/regular.yaml")
    return {name: run(f"tondo {command}") for name, command in KEYS_V5.items()}


def main(version: int, folder: Path) -> None:
    """Writes ``shop`` with the home inside, the other projects, and the keys that were created."""
    (folder / "shop").mkdir(parents=True)
    set_clock(WRITTEN_AT)
    enter(folder / "shop")
    for name, text in project_files(version).items():
        write(name, text)
    fill_feature_store(version)
    deploy_models(version)
    keys = {
        "api": run("tondo keys create admin --role operator"),
        "service": run("tondo keys create checkout"),
        "gateway": use_gateway(),
    }
    requests = [predict(model, n % CUSTOMERS) for model in ("returned", "trial") for n in range(12)]
    run(*requests, "tondo lake maintain", "tondo features check returns", keys=keys)
    run("tondo alerts silence Deployment/trial --for 30d --reason testing")
    if version >= 4:
        keys["follower"] = keys["service"]
        (folder / "cafe").mkdir()
        with chdir(folder / "cafe"):
            fill_cafe()
            fine_tune()
            export_models()
        start_follower(keys)
        run("uptime 0", "uptime 3")
    if version >= 5:
        (folder / "fleet").mkdir()
        with chdir(folder / "fleet"):
            fill_fleet()
        keys |= grant_access()
    run(predict("pipeline", 1), keys=keys, request_prefix="spooled")
    write("../keys.json", json.dumps(keys))


if __name__ == "__main__":
    main(int(sys.argv[1]), Path(sys.argv[2]).resolve())
