"""``tondo deploy``: takes a project to served models, skipping steps that are done."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from tondo.app.control.progress import CANARY, INCONCLUSIVE, PAUSED, SHADOW, STEADY
from tondo.app.control.specs import CHAMPION, DeploymentSpec
from tondo.app.errors import Conflict, Unavailable
from tondo.app.lifecycle.waiting import wait_for
from tondo.app.surface.python_api import Store
from tondo.app.surface.remote import Remote
from tondo.features.naming import short_name

Data = dict[str, Any]
_STEADY_SECONDS = 120.0
_IN_STAGES = (SHADOW, CANARY, PAUSED, INCONCLUSIVE)
"""A rollout may take days, during which the version before answers."""


def deploy(installation: Store | Remote, project: Path, say: Callable[[str], None]) -> Data:
    """Applies a project, ingests its ``data`` folder, trains its models and serves them.

    Starts the platform if it is down on this machine. ``say`` gets the equivalent command of each
    step, and the score of each model. Raises Unavailable if a platform elsewhere is down, Conflict
    if a model does not pass its gates.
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
    for warning in applied["warnings"]:
        say(f"# {warning}")
    names = {kind: [c["name"] for c in changes if c["kind"] == kind] for kind in _KINDS}
    stale = [*_ingested(installation, project, names["Source"], say)]
    models = [_champion(installation, project, family, say) for family in names["ModelFamily"]]
    served = [
        DeploymentSpec.model_validate(installation.resource("Deployment", name)["spec"])
        for name in names["Deployment"]
    ]
    for spec in served:
        sign = ":" if isinstance(spec.reference, int) else "@"
        version = installation.model(f"{spec.family}{sign}{spec.reference}")
        stale += installation.offline_views(version["service"])
    remarks: list[str] = []
    for view in dict.fromkeys(stale):
        say(f"tondo features materialize {view}")
        for remark in installation.materialize(view).get("remarks", ()):
            say(f"# {remark}")
            remarks.append(remark)
    for name in names["Deployment"]:
        look = partial(installation.resource, "Deployment", name)
        wait_for(look, STEADY, _STEADY_SECONDS, *_IN_STAGES)
    answers = [installation.example(spec.served_as) for spec in served]
    # Data grows old also when there is no step left to do.
    for remark in (each for answer in answers for each in answer.get("remarks", ())):
        if remark not in remarks:
            say(f"# {remark}")
            remarks.append(remark)
    return {
        "project": str(project),
        "models": models,
        "deployments": answers,
        "warnings": [*applied["warnings"], *remarks],
    }


_KINDS = ("Source", "ModelFamily", "Deployment")


def _ingested(
    installation: Store | Remote, project: Path, sources: list[str], say: Callable[[str], None]
) -> Iterator[str]:
    """Ingests ``data/SOURCE.*`` and ``data/SOURCE/``; yields the online views to materialize."""
    for source in sources:
        data, short = project / "data", short_name(source)
        files = sorted([*data.glob(f"{short}.*"), *data.glob(short)])
        if not files:
            continue
        done = installation.ingest(source, files)
        if not done["nothingToDo"]:
            say(f"tondo features ingest {source} {' '.join(map(str, files))}")
        yield from done.get("toMaterialize", ())


def _champion(
    installation: Store | Remote, project: Path, family: str, say: Callable[[str], None]
) -> Data:
    """The champion of a family with its score. Trains one if there is none."""
    if not any(CHAMPION in version["aliases"] for version in installation.models(family)):
        _train(installation, project, family, say)
    champion = installation.model(f"{family}@{CHAMPION}")
    name, metric = f"{family}:{champion['version']}", champion["primaryMetric"]
    if (value := champion["primary"]) is not None:
        say(f"# {name}: {metric} {value:.4f} on the test rows")
    return {"model": name, "metric": metric, "value": value}


def _train(
    installation: Store | Remote, project: Path, family: str, say: Callable[[str], None]
) -> None:
    say(f"tondo train {family} --promote")
    done = installation.train(family, project=project.resolve(), promote=True)
    for remark in done["remarks"]:  # such as a leak, without which the score would mislead
        say(f"# {remark}")
    if not done["promoted"]:
        raise Conflict(
            f"{family}:{done['version']} was not promoted: {done['why']}",
            f"Read {done['report']}, or promote it anyway: "
            f"tondo models promote {family}:{done['version']} --force --reason 'accepted as it is'",
        )
