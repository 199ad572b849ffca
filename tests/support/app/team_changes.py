"""One request for each changing operation, as arguments, as Python and as a command."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from tests.support.app.two_teams import PROMPT, TEAM, Target, resource
from tondo.app.client.store import Store
from tondo.app.data.derived import operations as derived_operations
from tondo.app.data.features.operations import features as feature_operations
from tondo.app.data.features.operations import joins as join_operations
from tondo.app.data.features.operations import lake as lake_operations
from tondo.app.data.features.operations import loading as loading_operations
from tondo.app.data.streams import operations as stream_operations
from tondo.app.governance.keys import operations as key_operations
from tondo.app.models.automation import operations as automation_operations
from tondo.app.models.batch import operations as batch_operations
from tondo.app.models.registry import operations as model_operations
from tondo.app.models.runs import operations as run_operations
from tondo.app.monitoring.alerts import operations as alert_operations
from tondo.app.monitoring.quality import operations as monitoring_operations
from tondo.app.operations.declaring import Operation
from tondo.app.projects.apply import operations as project_operations
from tondo.app.projects.resources import operations as resource_operations
from tondo.app.serving.deployments import operations as deployment_operations
from tondo.app.serving.experiments import operations as experiment_operations
from tondo.app.serving.followers import operations as follower_operations
from tondo.app.serving.llm import operations as llm_operations

DONE, FAILED, REFUSED = "done", "failed", "refused"
ORDERS = """order_id,customer_id,amount,items,ordered_at,returned
new,c7,9.5,1,2020-01-01T00:00:00Z,false
"""


@dataclass(frozen=True, slots=True)
class Change:
    """A request in the form of each interface. A ``Path`` in the arguments is a file to send.

    ``outcome`` is that for an owner who aims at their own project, and ``outcome_elsewhere`` for
    one who aims at another.
    """

    operation: Operation
    arguments: dict[str, Any]
    python: Callable[[Store], Any]
    command: str
    outcome: str = DONE
    outcome_elsewhere: str = REFUSED


def changes_of(target: Target, world: Path) -> list[Change]:
    """All changes, aimed at a project, in an order in which each can succeed.

    They write their files into the current folder.
    """
    return [
        *_data(target),
        *_models(target, world / "exported.tondo"),
        *_running(target),
        *_access(target),
        *_resources(target),
    ]


def platform_changes() -> list[Change]:
    """The changes that concern all projects, and so are not for teams."""
    prune = {"keep": 1, "olderThan": "1s", "dryRun": False}
    return [
        Change(feature_operations.take_snapshot, {}, Store.snapshot, "features snapshot", REFUSED),
        Change(lake_operations.maintain, {"request": {}}, Store.maintain, "lake maintain", REFUSED),
        Change(derived_operations.repair, {}, Store.repair, "features repair", REFUSED),
        Change(lake_operations.publish, {}, Store.publish, "lake publish", REFUSED),
        Change(
            follower_operations.remove_follower,
            {"follower": "store-1"},
            lambda remote: remote.remove_follower("store-1"),
            "followers remove store-1",
            REFUSED,
        ),
        Change(alert_operations.test_alerts, {}, Store.test_alerts, "alerts test", REFUSED),
        Change(
            model_operations.prune_models,
            {"request": prune},
            lambda remote: remote.prune_models(keep=1, older_than="1s", dry_run=False),
            "models prune --keep 1 --older-than 1s --yes",
            REFUSED,
        ),
    ]


def _data(target: Target) -> list[Change]:
    source, view, service = map(target.name, ("orders", "buying", "return_risk"))
    rows, spine = Path("orders.csv"), Path("spine.csv")
    rows.write_text(ORDERS)
    spine.write_text("customer_id,event_time\nc7,2020-01-02T00:00:00Z\n")
    return [
        Change(
            loading_operations.ingest,
            {"source": source, "request": {"rows": [rows]}},
            lambda remote: remote.ingest(source, rows),
            f"features ingest {source} {rows}",
        ),
        # The source follows no topic, so these get past the permissions and then fail.
        Change(
            stream_operations.replay_topic,
            {"source": source},
            lambda remote: remote.replay(source),
            f"features replay {source}",
            FAILED,
        ),
        Change(
            stream_operations.resume_topic,
            {"source": source},
            lambda remote: remote.resume(source),
            f"features resume {source}",
            FAILED,
        ),
        Change(
            derived_operations.derive,
            {"source": source, "request": {}},
            lambda remote: remote.derive(source),
            f"features derive {source}",
            FAILED,
        ),
        Change(
            feature_operations.materialize,
            {"view": view, "request": {}},
            lambda remote: remote.materialize(view),
            f"features materialize {view}",
        ),
        Change(
            feature_operations.compute_statistics,
            {"view": view, "request": {}},
            lambda remote: remote.stats(view),
            f"features stats {view}",
        ),
        Change(
            join_operations.create_set,
            {"request": {"features": f"{view}:*", "rows": spine}},
            lambda remote: remote.create_training_set(spine, f"{view}:*"),
            f"sets create --features {view}:* --spine {spine}",
        ),
        Change(
            monitoring_operations.check,
            {"service": service},
            lambda remote: remote.check(service),
            f"features check {service}",
            FAILED,  # nothing was served
        ),
    ]


def _models(target: Target, exported: Path) -> list[Change]:
    family, version, schedule = target.family, target.version, target.name("weekly")
    return [
        Change(
            model_operations.label,
            {"reference": version, "request": {"labels": {"team": "x"}}},
            lambda remote: remote.label(version, team="x"),
            f"models label {version} team=x",
        ),
        Change(
            model_operations.promote,
            {"family": family, "alias": "candidate", "request": {"version": 1}},
            lambda remote: remote.promote(version, "candidate"),
            f"models promote {version} --alias candidate",
        ),
        Change(
            model_operations.rebuild,
            {"reference": version},
            lambda remote: remote.rebuild(version),
            f"models rebuild {version}",
        ),
        Change(
            model_operations.compress,
            {"reference": version, "request": {}},
            lambda remote: remote.compress(version),
            f"models compress {version}",
        ),
        Change(
            batch_operations.predict_into_table,
            {"reference": version, "request": {"table": "lake.orders", "into": "lake.scores"}},
            lambda remote: remote.write_predictions(version, "lake.orders", "lake.scores"),
            f"models predict {version} --spine lake.orders --out lake.scores",
        ),
        Change(
            model_operations.import_model,
            {"family": family, "request": {"file": exported}},
            lambda remote: remote.import_model(family, exported),
            f"models import {family} {exported}",
        ),
        Change(
            run_operations.train,
            {"request": {"family": family}},
            lambda remote: remote.train(family),
            f"train {family}",
        ),
        Change(
            automation_operations.backfill,
            {"schedule": schedule, "request": {"span": "2024-01-01", "dryRun": False}},
            lambda remote: remote.backfill(schedule, "2024-01-01", dry_run=False),
            f"runs backfill {schedule} 2024-01-01 --yes",
            FAILED,  # the model has fixed periods
        ),
        Change(
            run_operations.cancel,
            {"run": target.run},
            lambda remote: remote.cancel_run(target.run),
            f"runs cancel {target.run}",
        ),
    ]


def _running(target: Target) -> list[Change]:
    """Without a control loop no rollout or experiment has begun, so orders to them fail."""
    deployment, experiment = target.name("returns"), target.name("trial")
    address, adapter = f"Deployment/{deployment}", target.name("writer")
    return [
        Change(
            deployment_operations.order_rollout,
            {"deployment": deployment, "request": {"order": "undo", "reason": "worse"}},
            lambda remote: remote.rollout(deployment, "undo", reason="worse"),
            f"rollout undo {deployment} --reason worse",
            FAILED,
        ),
        Change(
            deployment_operations.undo_adapter,
            {"adapter": adapter, "request": {"reason": "worse"}},
            lambda remote: remote.rollout(adapter, "undo", reason="worse"),
            f"rollout undo {adapter} --reason worse",
            FAILED,
        ),
        Change(
            deployment_operations.check_rollout,
            {"deployment": deployment},
            lambda remote: remote.check_rollout(deployment),
            f"rollout check {deployment}",
            FAILED,
        ),
        Change(
            experiment_operations.adapt_experiment,
            {"experiment": experiment},
            lambda remote: remote.adapt(experiment),
            f"experiment adapt {experiment}",
            FAILED,
        ),
        Change(
            experiment_operations.decide_experiment,
            {"experiment": experiment, "request": {"arm": "new", "reason": "better"}},
            lambda remote: remote.decide(experiment, "new", "better"),
            f"experiment decide {experiment} --arm new --reason better",
            FAILED,
        ),
        Change(
            alert_operations.silence,
            {"request": {"resource": address, "for": "1h"}},
            lambda remote: remote.silence(address, "1h"),
            f"alerts silence {address} --for 1h",
        ),
    ]


def _access(target: Target) -> list[Change]:
    key, prompt, project = target.key, target.prompt, target.project
    only = f"models/{target.name('returns')}"
    Path("prompt.yaml").write_text(yaml.safe_dump(content := {**PROMPT, "model": "large"}))
    return [
        Change(
            key_operations.create_key,
            {"request": {"name": "client", "only": [only]}},
            lambda remote: remote.create_key("client", only=[only]),
            f"keys create client --only {only}",
        ),
        Change(
            key_operations.create_key,
            {"request": {"name": "ci", "role": "owner", "projects": [project]}},
            lambda remote: remote.create_key("ci", role="owner", projects=[project]),
            f"keys create ci --role owner --project {project}",
        ),
        Change(
            key_operations.revoke_key,
            {"key": key},
            lambda remote: remote.revoke_key(key),
            f"keys revoke {key}",
            # Without a slash, the name is looked up among the caller's own keys.
            outcome_elsewhere=REFUSED if "/" in key else FAILED,
        ),
        Change(
            llm_operations.create_llm_key,
            {"request": {"name": "chat", "project": project}},
            lambda remote: remote.create_llm_key("chat", project=project),
            f"llm keys create chat --project {project}",
            REFUSED,
        ),
        Change(
            llm_operations.revoke_llm_key,
            {"key": target.operators_key},
            lambda remote: remote.revoke_llm_key(target.operators_key),
            f"llm keys revoke {target.operators_key}",
            REFUSED,
        ),
        Change(
            llm_operations.add_prompt,
            {"prompt": prompt, "request": content},
            lambda remote: remote.add_prompt(prompt, content),
            f"llm prompts add {prompt} prompt.yaml",
        ),
        Change(
            llm_operations.promote_prompt,
            {"prompt": f"{prompt}@1", "request": {"label": "test"}},
            lambda remote: remote.promote_prompt(f"{prompt}@1", "test"),
            f"llm prompts promote {prompt}@1 --label test",
        ),
        Change(
            llm_operations.undo_prompt,
            {"prompt": prompt, "request": {"to": 1}},
            lambda remote: remote.undo_prompt(prompt, to_version=1),
            f"llm prompts undo {prompt} --to 1",
        ),
    ]


def _resources(target: Target) -> list[Change]:
    monitor = target.name("watch")
    named = {"kind": "Monitor", "name": monitor}
    promoting = {"given": target.family, "when": "version", "then": "promote"}
    return [
        _apply(resource("Monitor", "extra", target.project, family=target.family)),
        _apply(resource("Rule", "promoting", TEAM, **promoting)),
        Change(
            project_operations.undo,
            {**named, "request": {}},
            lambda remote: remote.undo("Monitor", monitor),
            f"undo Monitor/{monitor} --yes",
        ),
        Change(
            resource_operations.delete,
            named,
            lambda remote: remote.delete("Monitor", monitor),
            f"delete Monitor/{monitor} --yes",
        ),
    ]


def _apply(document: dict[str, Any]) -> Change:
    file = Path(f"{document['metadata']['name']}.yaml")
    file.write_text(yaml.safe_dump(document))
    return Change(
        project_operations.apply,
        {"wanted": {"resources": [document]}},
        lambda remote: remote.apply(file),
        f"apply {file} --yes",
    )
