"""Builds requests for the deployed example model and times its rollouts and rollbacks."""

from __future__ import annotations

import time
from collections.abc import Callable

import orjson

from tondo.app.catalog.specs import CHAMPION
from tondo.app.errors import NotFound, Unavailable
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.compose import Platform
from tondo.app.installation.http import post_to_service
from tondo.app.models.registry.service.versions import move_alias
from tondo.app.serving.deployments.service.rollouts import undo_rollout
from tondo.examples.bench.load import LoadTarget
from tondo.examples.bench.report import Json
from tondo.examples.demo.replay import first_requests, next_period
from tondo.examples.demo.stage import FAMILY, DemoContext
from tondo.examples.demo.traffic import BackgroundTraffic, Body, open_prediction_client

_PREDICT_PATH = f"/v1/models/{FAMILY}/predict"
_ROUNDS, _TIMEOUT_S, _PAUSE_S = 5, 60.0, 0.005
_ACTOR = "tondo bench gallery"


def require_cluster(platform: Platform) -> Cluster:
    """Returns the platform's cluster. Raises Unavailable if it is down."""
    cluster = platform.cluster()
    if cluster is None:
        raise Unavailable(
            "this benchmark requires a running platform and a deployed model", "Run tondo demo."
        )
    return cluster


def deployed_target(platform: Platform) -> LoadTarget:
    """Returns a load test target for the deployed model, with 256 request bodies."""
    key = platform.home.operator_key
    return LoadTarget(
        f"{require_cluster(platform).http}{_PREDICT_PATH}",
        [orjson.dumps(body) for body in next_requests(platform, 256)],
        key.read_text().strip() if key.exists() else "",
    )


def next_requests(platform: Platform, count: int) -> list[Body]:
    """Returns requests for the next flights. Propagates prediction service errors."""
    context = DemoContext(platform, 1, lambda label, done, total: None)
    period = next_period(context)
    (request,) = first_requests(context, period, 1, period.start)
    response = post_to_service(platform, f"{_PREDICT_PATH}?explain=1", request)
    # Feature lookups fail for timestamps before the online version's cut.
    positions = [view["position"] for row in response["provenance"] for view in row.values()]
    cutoffs = [position["cut"] for position in positions if position]
    return first_requests(context, period, count, max([period.start, *cutoffs]))


def measure_rollouts(platform: Platform) -> Json:
    """Promotes another version and rolls it back five times under load.

    Reports the longest time, in seconds, until ten consecutive responses came from the expected
    version. The first deployment includes validation and is reported separately. Raises Unavailable
    or NotFound if no model is deployed or it has only one version.
    """
    require_cluster(platform)
    with platform.gallery() as gallery:
        champion = gallery.get(FAMILY, CHAMPION).version
        candidates = [
            version.version
            for version in gallery.list(FAMILY)
            if version.pruned_at is None and version.version != champion
        ]
    if not candidates:
        raise NotFound(f"model family {FAMILY} has only one version", "Run tondo demo.")
    deploy_times, rollback_times = [], []
    with open_prediction_client(platform, FAMILY) as predict:
        traffic = BackgroundTraffic(predict, next_requests(platform, 100), _PAUSE_S).start()
        try:
            for _ in range(_ROUNDS):
                deploy_times.append(
                    _time_switch(
                        traffic, candidates[-1], lambda: _promote(platform, candidates[-1])
                    )
                )
                rollback_times.append(
                    _time_switch(
                        traffic,
                        champion,
                        lambda: undo_rollout(
                            platform, "Deployment", FAMILY, _ACTOR, candidates[-1], champion
                        ),
                    )
                )
        finally:
            stats = traffic.stop()
            _promote(platform, champion)
    return {
        "first_deploy_s": round(deploy_times[0], 2),
        "deploy_s": round(max(deploy_times[1:]), 2),
        "rollback_s": round(max(rollback_times), 2),
        "requests_meanwhile": stats.requests,
        "failed_requests": stats.failures,
    }


def _promote(platform: Platform, version: int) -> None:
    move_alias(platform, f"{FAMILY}:{version}", CHAMPION, _ACTOR, _ACTOR, force=True)


def _time_switch(
    traffic: BackgroundTraffic, version: int, apply_change: Callable[[], object]
) -> float:
    """Applies a change and returns the seconds until ``version`` serves all requests."""
    start_time = time.perf_counter()
    apply_change()
    traffic.wait_for(version, _TIMEOUT_S)
    seconds = time.perf_counter() - start_time
    if seconds >= _TIMEOUT_S:
        message = f"version {version} is not responding"
        raise Unavailable(message, f"Run tondo why Deployment/{FAMILY}")
    return seconds
