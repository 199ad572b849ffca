"""Takes a project to served models, skipping steps that are done."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from tondo.app.catalog.deployment_status import CANARY, INCONCLUSIVE, PAUSED, SHADOW, STEADY
from tondo.app.catalog.specs import CHAMPION, DeploymentSpec
from tondo.app.client.local import Store
from tondo.app.client.remote import Remote
from tondo.app.data.results.loading import IngestResult
from tondo.app.data.service.load_remarks import left_out_remarks, rejection_remarks
from tondo.app.errors import Conflict, Unavailable
from tondo.app.resources.service.waiting import wait_for
from tondo.app.starter.results import ChampionScore, DeployedProject
from tondo.features.values.naming import short_name
from tondo.features.values.number_text import score_text

_STEADY_SECONDS = 120.0
_IN_STAGES = (SHADOW, CANARY, PAUSED, INCONCLUSIVE)
"""A rollout may take days, during which the version before answers."""


@dataclass(slots=True)
class _Transcript:
    """Prints the steps and each of their remarks once, and keeps the remarks."""

    say: Callable[[str], None]
    remarks: list[str] = field(default_factory=list)

    def read(self, result: Mapping[str, Any], more: Iterable[str] = ()) -> None:
        """Prints what the result of a step has to say. Every result goes through here."""
        for remark in (*result.get("warnings", ()), *result.get("remarks", ()), *more):
            if remark not in self.remarks:
                self.say(f"# {remark}")
                self.remarks.append(remark)


def deploy(
    installation: Store | Remote, project: Path, say: Callable[[str], None]
) -> DeployedProject:
    """Applies a project, ingests its ``data`` folder, trains its models and serves them.

    Starts the platform if it is down on this machine. ``say`` gets the equivalent command of each
    step, and the score of each model. Raises Unavailable if a platform elsewhere is down, Conflict
    if a model does not pass its gates, or if edited files contradict the rows that are loaded.
    """
    if isinstance(installation, Store):
        if all(row["running"] == "down" for row in installation.status()):
            installation.plan(project)  # a mistake in it shows before anything starts
            say("tondo up")
            installation.up()
        installation = installation.with_stored_names()
    for row in installation.home()["needed"]:
        if row["kind"] == "Platform":
            raise Unavailable(f"the {row['name']} {row['text']}", row["hint"])
    applied = installation.apply(project)
    changes = applied["changes"]
    if any(change["action"] != "unchanged" for change in changes):
        say(f"tondo apply {project} --yes")
    transcript = _Transcript(say)
    transcript.read(applied)
    names = {kind: [c["name"] for c in changes if c["kind"] == kind] for kind in _KINDS}
    loads = [_ingest(installation, project, source, transcript) for source in names["Source"]]
    stale = [view for load in loads if load for view in load.get("toMaterialize", ())]
    tables = [load["table"] for load in loads if load]
    models = [_champion(installation, project, f, tables, transcript) for f in names["ModelFamily"]]
    served = [
        DeploymentSpec.model_validate(installation.resource("Deployment", name)["spec"])
        for name in names["Deployment"]
    ]
    for spec in served:
        sign = ":" if isinstance(spec.reference, int) else "@"
        version = installation.model(f"{spec.family}{sign}{spec.reference}")
        transcript.read({}, version.get("trainingRemarks", ()))
        stale += installation.offline_views(version["service"])
    for view in dict.fromkeys(stale):
        say(f"tondo features materialize {view}")
        transcript.read(installation.materialize(view))
    for name in names["Deployment"]:
        look = partial(installation.resource, "Deployment", name)
        wait_for(look, STEADY, _STEADY_SECONDS, *_IN_STAGES)
    answers = [installation.example(spec.served_as) for spec in served]
    for answer in answers:  # data grows old also when there is no step left to do
        transcript.read(answer)
    return {
        "project": str(project),
        "models": models,
        "deployments": answers,
        "warnings": transcript.remarks,
    }


_KINDS = ("Source", "ModelFamily", "Deployment")


def _ingest(
    installation: Store | Remote, project: Path, source: str, transcript: _Transcript
) -> IngestResult | None:
    """Loads what is new in ``data/SOURCE.*`` and ``data/SOURCE/``; None without such files."""
    data, short = project / "data", short_name(source)
    files = sorted([*data.glob(f"{short}.*"), *data.glob(short)])
    if not files:
        return None
    done = installation.ingest(source, files, sync=True)
    if done["nothingToDo"]:
        transcript.read(done)
        return done
    option = " --replace all" if done["replacedAll"] else ""
    transcript.say(f"tondo features ingest {source} {shlex.join(map(str, files))}{option}")
    transcript.read(done, [*left_out_remarks(done["leftOut"]), *rejection_remarks(done)])
    return done


def _champion(
    installation: Store | Remote,
    project: Path,
    family: str,
    tables: list[str],
    transcript: _Transcript,
) -> ChampionScore:
    """The champion of a family with its score. Trains one if there is none."""
    if not any(CHAMPION in version["aliases"] for version in installation.models(family)):
        _train(installation, project, family, transcript)
    champion = installation.model(f"{family}@{CHAMPION}")
    transcript.read({}, champion.get("trainingRemarks", ()))
    name, metric = f"{family}:{champion['version']}", champion["primaryMetric"]
    if (value := champion["primary"]) is not None:
        transcript.say(f"# {name}: {metric} {score_text(value)} on the test rows")
    if changed := [table for table in champion.get("changedTables", ()) if table in tables]:
        remark = (
            f"{name} was trained before the latest load into {', '.join(changed)}. To learn from "
            f"it: tondo train {family} --promote"
        )
        transcript.read({}, [remark])
    return {"model": name, "metric": metric, "value": value}


def _train(
    installation: Store | Remote, project: Path, family: str, transcript: _Transcript
) -> None:
    transcript.say(f"tondo train {family} --promote")
    done = installation.train(family, project=project.resolve(), promote=True)
    unread = [f"the model does not read {', '.join(done['leftOut'])}"] if done["leftOut"] else []
    transcript.read(done, unread)
    if not done["promoted"]:
        raise Conflict(
            f"{family}:{done['version']} was not promoted: {done['why']}",
            f"Read {done['report']}, or promote it anyway: "
            f"tondo models promote {family}:{done['version']} --force --reason 'accepted as it is'",
        )
