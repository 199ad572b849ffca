"""The example's deployed model: requests for it, and how soon its versions replace each other."""

from __future__ import annotations

import time
from collections.abc import Callable

import orjson

from tondo.app.catalog.specs import CHAMPION
from tondo.app.deployments.service.rollouts import UNDO, order
from tondo.app.errors import NotFound, Unavailable
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.compose import Platform
from tondo.app.installation.http import ask_service
from tondo.app.models.service.versions import move_alias
from tondo.examples.bench.load import Target
from tondo.examples.bench.report import Json
from tondo.examples.demo.replay import first_requests, next_period
from tondo.examples.demo.stage import FAMILY, Stage
from tondo.examples.demo.traffic import Background, Body, open_model

_PATH = f"/v1/models/{FAMILY}/predict"
_ROUNDS, _PATIENCE_S, _PAUSE_S = 5, 60.0, 0.005
_ACTOR = "tondo bench gallery"


def running_cluster(platform: Platform) -> Cluster:
    """The cluster of the platform. Raises Unavailable if it is down."""
    cluster = platform.cluster()
    if cluster is None:
        raise Unavailable("serving needs the platform and a deployed model", "Run tondo demo.")
    return cluster


def deployed_target(platform: Platform) -> Target:
    """The address of the model, with 256 requests."""
    key = platform.home.operator_key
    return Target(
        f"{running_cluster(platform).http}{_PATH}",
        [orjson.dumps(body) for body in next_requests(platform, 256)],
        key.read_text().strip() if key.exists() else "",
    )


def next_requests(platform: Platform, count: int) -> list[Body]:
    """Requests for the next flights. Raises the service's error if it cannot answer."""
    stage = Stage(platform, 1, lambda what, done, total: None)
    period = next_period(stage)
    (request,) = first_requests(stage, period, 1, period.start)
    answer = ask_service(platform, f"{_PATH}?explain=1", request)
    # Features as of a time before the online version's cut would all be errors.
    positions = [view["position"] for row in answer["provenance"] for view in row.values()]
    cuts = [position["cut"] for position in positions if position]
    return first_requests(stage, period, count, max([period.start, *cuts]))


def switching(platform: Platform) -> Json:
    """Promotes another version and takes it back, five times, while requests are answered.

    The times are the longest, in seconds, until ten answers in a row were of the right version;
    the first deployment, for which the version is validated, is given apart. Raises Unavailable or
    NotFound if no model is deployed, or if it has one version only.
    """
    running_cluster(platform)
    with platform.gallery() as gallery:
        champion = gallery.get(FAMILY, CHAMPION).version
        others = [
            version.version
            for version in gallery.list(FAMILY)
            if version.pruned_at is None and version.version != champion
        ]
    if not others:
        raise NotFound(f"{FAMILY} has one version only", "Run tondo demo.")
    deploys, rollbacks = [], []
    with open_model(platform, FAMILY) as predict:
        traffic = Background(predict, next_requests(platform, 100), _PAUSE_S).start()
        try:
            for _ in range(_ROUNDS):
                deploys.append(
                    _seconds(traffic, others[-1], lambda: _promote(platform, others[-1]))
                )
                rollbacks.append(
                    _seconds(traffic, champion, lambda: order(platform, FAMILY, UNDO, _ACTOR))
                )
        finally:
            answers = traffic.stop()
            _promote(platform, champion)
    return {
        "first_deploy_s": round(deploys[0], 2),
        "deploy_s": round(max(deploys[1:]), 2),
        "rollback_s": round(max(rollbacks), 2),
        "requests_meanwhile": answers.requests,
        "failed_requests": answers.failures,
    }


def _promote(platform: Platform, version: int) -> None:
    move_alias(platform, f"{FAMILY}:{version}", CHAMPION, _ACTOR, _ACTOR, force=True)


def _seconds(traffic: Background, version: int, change: Callable[[], object]) -> float:
    """How long it takes from a change until that version gives all answers."""
    started = time.perf_counter()
    change()
    traffic.wait_for(version, _PATIENCE_S)
    seconds = time.perf_counter() - started
    if seconds >= _PATIENCE_S:
        what = f"version {version} does not answer"
        raise Unavailable(what, f"Run tondo why Deployment/{FAMILY}")
    return seconds
