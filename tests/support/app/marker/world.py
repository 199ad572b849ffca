"""Two projects: ``vault`` has marker values, and ``guest`` has resources that read them.

The guest made its resources while the vault shared everything. Then the vault stopped sharing.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import yaml

from tests.support.app.two_teams import resource
from tondo.app.catalog.data_rights import READ_KINDS, readable_subjects
from tondo.app.catalog.model_versions import find_version
from tondo.app.client.local import local_store
from tondo.app.client.store import Store
from tondo.app.cluster.lifecycle.service.loop.service_plans import resolve_plans
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.monitoring.quality.service.monitor_checks import check_monitor
from tondo.features.durations import DAY, HOUR
from tondo.features.system.progress import ignore_progress
from tondo.serving.models.desired import DesiredModel, DesiredState, save_state
from tondo.serving.monitoring.metrics import NullExporter
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.spool import SpoolCommitter

TEXT, NUMBER = "zqmarker", 7_391_846
"""Every grade, one key and every dead letter have the text. Every salary is the number."""
VAULT, GUEST = "vault", "guest"
SERVED = {"vault-live": "vault.m", "guest-live": "guest.m", "guest-borrowed": "vault.m"}
"""The family of each deployment, which serves it under its own name."""

_VAULT_DEFINITIONS = """
from tondo import features as f

employee = f.Entity("employee", key="who")
columns = {"who": str, "at": "time", "grade": str, "salary": int, "left": bool}
pay = f.Source(
    "pay", table="lake.pay", event_time="at", schema=columns, stream="pay",
    expect={"the salary is positive": f.col("salary") > 0},
)
latest = {"salary": f.last(f.col("salary")), "grade": f.last(f.col("grade")), "n": f.count()}
payroll = f.FeatureView("payroll", entity=employee, source=pay, features=latest)
retired = f.FeatureView("retired", entity=employee, source=pay, features=latest)
attrition = f.FeatureService("attrition", [payroll])
pay_copy = f.Source(
    "pay_copy", table="lake.pay_copy", event_time="at",
    derived=f.Select('SELECT who, "at", grade FROM pay', inputs=[pay]),
)
"""
_GUEST_DEFINITIONS = """
from tondo import features as f

visitor = f.Entity("visitor", key="who")
columns = {"who": str, "at": "time", "left": bool}
visits = f.Source("visits", table="lake.visits", event_time="at", schema=columns, stream="visits")
visiting = f.FeatureView("visiting", entity=visitor, source=visits, features={"n": f.count()})
relay = f.RequestView("relay", request={}, features={"pay": f.ref("vault/payroll:salary") + 0})
mixed = f.FeatureService("mixed", [visiting, "vault/payroll:*"])
relayed = f.FeatureService("relayed", [visiting, relay])
"""
_MODEL = """
from tondo.features import days
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    "{project}.m", "{service}", Spine("{table}", time="at", label="left"),
    RollingSplit(days(20), days(5), days(5)), rounds=3, segments=["payroll:grade"],
)
"""


@dataclass(frozen=True, slots=True)
class World:
    """The installation, and what has an id that cannot be known in advance."""

    platform: Platform
    folder: Path
    ids: dict[str, dict[str, list[str]]]
    """The runs, training sets and packages of each project, and the vault's pinned views."""

    @property
    def exported_file(self) -> Path:
        """The vault's model with its online features."""
        return self.folder / "vault.tondo"


def prompt(service: str) -> dict[str, Any]:
    """A prompt that says an employee's salary."""
    return {
        "model": "echo",
        "messages": [{"role": "user", "content": "{{who}} earns {{salary}}"}],
        "features": {"service": service, "entities": ["who"]},
        "variables": {"who": {}, "salary": {"type": "integer", "feature": "payroll:salary"}},
    }


def build(folder: Path) -> World:
    """Fills the installation in TONDO_HOME."""
    platform = open_platform()
    store = local_store(platform)
    _write_project(folder / VAULT, _VAULT_DEFINITIONS, "attrition", "lake.pay", shared=["*"])
    _write_project(folder / GUEST, _GUEST_DEFINITIONS, "mixed", "lake.visits", shared=[])
    rows = _rows(platform.clock.now())
    store.apply(folder / VAULT)
    store.apply(folder / GUEST)
    store.ingest("pay", rows)
    store.ingest(
        "visits", rows.select(["who", "at", "left"]).slice(30).filter(_is_plain(rows)[30:])
    )
    store.derive("pay_copy")
    for view in ("payroll", "retired", "visiting"):
        store.materialize(view)
        store.stats(view)
    for project, service in ((VAULT, "attrition"), (GUEST, "mixed")):
        store.train(f"{project}.m", local=True)
        store.promote(f"{project}.m:1", force=True, reason="a test")
        predictions = folder / f"{project}.parquet"
        store.backtest(
            f"{project}.m", every="5d", label_delay="0s", predictions=predictions, local=True
        )
        store.add_prompt(f"{project}/note", prompt(service))
        store.promote_prompt(f"{project}/note@1")
    _push(platform)
    _predict(platform)
    for project in (VAULT, GUEST):
        check_monitor(
            platform, f"{project}-watch", platform.clock.now(), ignore_progress, acts=True
        )
    store.write_predictions("vault.m", rows.select(["who", "at"]), "lake.scores", time="at")
    store.export_model("vault.m", folder / "vault.tondo", features="all")
    pinned = [f"{v}@{platform.library().view(v).fingerprint}" for v in ("payroll", "retired")]
    definitions = "".join(
        line for line in _VAULT_DEFINITIONS.splitlines(True) if not line.startswith("retired")
    )
    _write_project(folder / VAULT, definitions, "attrition", "lake.pay", shared=[])
    store.apply(folder / VAULT)
    _push(platform)
    ids = {project: _ids(store, platform, f"{project}.m") for project in (VAULT, GUEST)}
    ids[VAULT]["pinned"] = pinned
    return World(replace(platform, project=""), folder, ids)


def _write_project(folder: Path, definitions: str, service: str, table: str, **spec: Any) -> None:
    name, family = folder.name, f"{folder.name}.m"
    (folder / "models" / "m").mkdir(parents=True, exist_ok=True)
    model = _MODEL.format(project=name, service=service, table=table)
    (folder / "models" / "m" / "model.py").write_text(model)
    (folder / "definitions.py").write_text(definitions)
    (folder / "project.yaml").write_text(yaml.safe_dump(resource("Project", name, name, **spec)))
    arms = [{"name": "control"}, {"name": "new", "version": 1}]
    watch = {"family": family, "segment": "payroll:grade", "min_rows": 5}
    resources = [
        resource("Monitor", f"{name}-watch", name, **watch),
        resource("Schedule", f"{name}-weekly", name, family=family, cron="0 3 * * 1"),
        resource("Rule", f"{name}-rule", name, given=f"{name}-watch", then="alert"),
        resource("Experiment", f"{name}-trial", name, model=f"{name}-live", arms=arms),
    ]
    resources += [
        resource("Deployment", model, name, family=each, model=model, version=1)
        for model, each in SERVED.items()
        if model.startswith(name)
    ]
    (folder / "more.yaml").write_text(yaml.safe_dump_all(resources))


def _rows(now: int) -> pa.Table:
    """Returns 40 days of rows. The last is a dead letter, and the first has the marked key."""
    rng, size = np.random.default_rng(0), 900
    keys = [f"e{number % 29}" if number % 2 else TEXT for number in range(size)]
    times = np.linspace(now - 40 * DAY, now - HOUR, size).astype(np.int64)
    return pa.table(
        {
            "who": keys,
            "at": pa.array(times, pa.timestamp("us", "UTC")),
            "grade": [f"{TEXT}-{'ab'[number > size * 0.7]}" for number in range(size)],
            "salary": [NUMBER] * (size - 1) + [-NUMBER],
            "left": rng.random(size) < 0.4,
        }
    )


def _is_plain(rows: pa.Table) -> list[bool]:
    return [key != TEXT for key in rows["who"].to_pylist()]


def _push(platform: Platform) -> None:
    """Saves the state that the control loop would send to the replicas."""
    with platform.gallery() as gallery:
        digests = {name: find_version(gallery, family).digest for name, family in SERVED.items()}
    with platform.catalog() as catalog:
        projects = readable_subjects(catalog.resources(*READ_KINDS))
    path = platform.artifacts().path
    models = tuple(DesiredModel(name, 1, str(path(d)), d) for name, d in digests.items())
    services = tuple(resolve_plans(platform.library()))
    save_state(platform.home.serving_state, DesiredState(models, services, projects=projects))


def _predict(platform: Platform) -> None:
    """Logs a request of each deployment, whose id is the deployment's name."""
    replica = create_replica(platform, NullExporter())
    replica.catch_up()
    replica.predictor.may_wait = True
    for name in SERVED:
        rows = [{"entities": {"who": TEXT if name.startswith(VAULT) else "e1"}}]
        replica.predictor.predict(name, {"rows": rows}, name)
    replica.close()
    SpoolCommitter(platform.home.spool, LakePredictions(platform.lake())).commit()


def _ids(store: Store, platform: Platform, family: str) -> dict[str, list[str]]:
    with platform.gallery() as gallery:
        version = find_version(gallery, family)
    return {
        "runs": [run["run"] for run in store.runs(family)],
        "sets": [version.lineage.training_set],
        "digests": [version.digest],
    }
