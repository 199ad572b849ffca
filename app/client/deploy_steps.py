"""Deploys a project step by step, skipping steps that are already complete."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from tondo.app.catalog.deployment_status import CANARY, INCONCLUSIVE, PAUSED, SHADOW, STEADY
from tondo.app.catalog.platform_parts import CHECKS
from tondo.app.catalog.specs import CHAMPION, DeploymentSpec
from tondo.app.client.python_wording import pointing_to_source
from tondo.app.client.store import Store
from tondo.app.data.features import IngestResult
from tondo.app.errors import Conflict, Unavailable
from tondo.app.projects.resources import wait_for_condition
from tondo.app.projects.starter import ChampionScore, DeployedProject
from tondo.app.terminal.findings import format_findings
from tondo.features.findings import Finding
from tondo.features.findings.reporting import raise_errors
from tondo.features.findings.results import read_findings, with_findings
from tondo.features.findings.severities import with_local_severities
from tondo.features.reading.files import source_paths
from tondo.features.values.number_text import format_score

_STEADY_TIMEOUT_S = 120.0
_ROLLOUT_STAGES = (SHADOW, CANARY, PAUSED, INCONCLUSIVE)
"""Rollout stages. They can take days, while the previous version keeps serving."""


@dataclass(slots=True)
class _Transcript:
    """Prints deployment steps and collects their warnings, without duplicates."""

    say: Callable[[str], None]
    project: Path
    remarks: list[Finding] = field(default_factory=list)

    def read(self, result: Mapping[str, Any], more: Iterable[Finding] = ()) -> None:
        """Prints the new warnings and remarks in a step's result."""
        findings = with_local_severities([*read_findings(result), *more], self.project)
        self.remarks += findings
        for line in format_findings(findings):
            self.say(f"# {line}")
        raise_errors(findings, "the deployment stopped")


def deploy(store: Store, project: Path, say: Callable[[str], None]) -> DeployedProject:
    """Applies a project, ingests its ``data`` folder, then trains and serves its models.

    Starts the local platform if it is down. ``say`` is called with each step's equivalent command
    and each model's score. Raises Unavailable if a remote platform is down. Raises Conflict if a
    model fails its gates or if edited files conflict with previously ingested rows.
    """
    store = _ensure_running(store, project, say)
    apply_result = store.apply(project)
    changes = apply_result["changes"]
    if any(change["action"] != "unchanged" for change in changes):
        say(f"tondo apply {project} --yes")
    transcript = _Transcript(say, project)
    transcript.read(apply_result)
    names = {kind: [c["name"] for c in changes if c["kind"] == kind] for kind in _RESOURCE_KINDS}
    ingest_results = [_ingest(store, project, source, transcript) for source in names["Source"]]
    stale_views = [
        view
        for ingest_result in ingest_results
        if ingest_result
        for view in ingest_result.get("toMaterialize", ())
    ]
    tables = [ingest_result["table"] for ingest_result in ingest_results if ingest_result]
    models = [_ensure_champion(store, project, f, tables, transcript) for f in names["ModelFamily"]]
    specs = [
        DeploymentSpec.model_validate(store.resource("Deployment", name)["spec"])
        for name in names["Deployment"]
    ]
    for spec in specs:
        separator = ":" if isinstance(spec.reference, int) else "@"
        version = store.model(f"{spec.family}{separator}{spec.reference}")
        transcript.read({}, [Finding(**each) for each in version.get("trainingFindings", ())])
        stale_views += store.offline_views(version["service"])
    for view in dict.fromkeys(stale_views):
        say(f"tondo features materialize {view}")
        transcript.read(store.materialize(view))
    for name in names["Deployment"]:
        get_deployment = partial(store.resource, "Deployment", name)
        wait_for_condition(get_deployment, STEADY, _STEADY_TIMEOUT_S, *_ROLLOUT_STAGES)
    examples = [store.example(spec.served_name) for spec in specs]
    for example in examples:  # data can be stale even if every step was skipped
        transcript.read(example)
    result: DeployedProject = {
        "project": str(project),
        "models": models,
        "deployments": examples,
        "findings": [],
    }
    return with_findings(result, transcript.remarks)


def _ensure_running(store: Store, project: Path, say: Callable[[str], None]) -> Store:
    """Starts a local platform that is down. Returns a client that takes stored names."""
    if store._transport.is_local:
        if all(row["running"] == "down" for row in store.status()):
            store.plan(project)  # report project errors before starting anything
            say("tondo up")
            store.up()
        store = store.with_stored_names()
    for row in store.overview()["needed"]:
        # Alert checks have no result just after startup, which is no reason to stop.
        if row["kind"] == "Platform" and f"Platform/{row['name']}" != CHECKS:
            raise Unavailable(f"the {row['name']} {row['text']}", row["hint"])
    return store


_RESOURCE_KINDS = ("Source", "ModelFamily", "Deployment")


def _ingest(
    store: Store, project: Path, source: str, transcript: _Transcript
) -> IngestResult | None:
    """Ingests new data from ``data/SOURCE.*`` and ``data/SOURCE/``, if any files exist."""
    files = source_paths(project, source)
    if not files:
        return None
    with pointing_to_source(source):
        result = store.ingest(source, files, sync=True)
    if result["nothingToDo"]:
        transcript.read(result)
        return result
    option = " --replace all" if result["replacedAll"] else ""
    transcript.say(f"tondo features ingest {source} {shlex.join(map(str, files))}{option}")
    transcript.read(result)
    return result


def _ensure_champion(
    store: Store,
    project: Path,
    family: str,
    tables: list[str],
    transcript: _Transcript,
) -> ChampionScore:
    """Returns a family's champion and its score, training a model first if needed."""
    if not any(CHAMPION in version["aliases"] for version in store.models(family)):
        _train(store, project, family, transcript)
    champion = store.model(f"{family}@{CHAMPION}")
    transcript.read({}, [Finding(**each) for each in champion.get("trainingFindings", ())])
    name, metric = f"{family}:{champion['version']}", champion["primaryMetric"]
    if (value := champion["primary"]) is not None:
        transcript.say(f"# {name}: {metric} {format_score(value)} on the test rows")
    if changed_tables := [table for table in champion.get("changedTables", ()) if table in tables]:
        remark = Finding(
            "stale-champion",
            f"{name} was trained before the latest load into {', '.join(changed_tables)}",
            f"To retrain it: tondo train {family} --promote",
            subject=family,
        )
        transcript.read({}, [remark])
    return {"model": name, "metric": metric, "value": value}


def _train(store: Store, project: Path, family: str, transcript: _Transcript) -> None:
    transcript.say(f"tondo train {family} --promote")
    result = store.train(family, project=project.resolve(), promote=True)
    unused_column_remarks = (
        [Finding("unused-columns", f"the model does not use {', '.join(result['leftOut'])}")]
        if result["leftOut"]
        else []
    )
    transcript.read(result, unused_column_remarks)
    if not result["promoted"]:
        raise Conflict(
            f"{family}:{result['version']} was not promoted: {result['why']}",
            f"Read {result['report']}, or promote it anyway: "
            f"tondo models promote {family}:{result['version']} --force "
            "--reason 'accepted as it is'",
        )
