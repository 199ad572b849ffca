"""Repeats requests to exercise every cache between the replicas and the online store."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import httpx

from tondo.app.installation.http import open_client
from tondo.app.times import format_time
from tondo.examples.demo.replay import first_requests
from tondo.examples.demo.report import DemoStepResult
from tondo.examples.demo.stage import FAMILY, DemoContext, ReplayPeriod
from tondo.examples.demo.traffic import Body
from tondo.features.durations import MINUTE

_REQUEST_COUNT = 50
_FAILURE_KEY = "failed"


@dataclass(frozen=True, slots=True)
class CacheUsage(DemoStepResult):
    """The features served by each tier in each round; ``idle`` lists caches with no hits."""

    tiers: Mapping[str, Mapping[str, int]]
    idle: Sequence[str]

    @property
    def held(self) -> bool:
        """Whether every cache had a hit and every request succeeded."""
        return not self.idle and not any(_FAILURE_KEY in tiers for tiers in self.tiers.values())

    @property
    def lines(self) -> tuple[str, ...]:
        """Report lines showing the hits per cache tier in each round."""
        round_lines = (
            f"{round_name}: {', '.join(f'{tier} {count:,}' for tier, count in tiers.items())}"
            for round_name, tiers in self.tiers.items()
        )
        return (*round_lines, *(f"{cache} never answered" for cache in self.idle))


def has_shared_cache(context: DemoContext) -> bool:
    """Returns whether a shared cache (Redis or cache actors) is configured."""
    online_settings = context.platform.settings.online
    return bool(online_settings.cache_redis_url or online_settings.cache_actors)


def exercise_caches(context: DemoContext, period: ReplayPeriod) -> CacheUsage:
    """Sends the same requests in several rounds and counts the hits in each cache tier."""
    online_settings, redis = context.platform.settings.online, context.platform.shared_cache()
    bodies, end = first_requests(context, period, _REQUEST_COUNT, period.end), period.end
    with open_client(context.platform) as client:
        hits_by_round = {
            "first": _count_tier_hits(client, bodies, end),
            "again": _count_tier_hits(client, bodies, end),
            "two minutes later": _count_tier_hits(client, bodies, end + 2 * MINUTE),
        }
        if redis is not None:
            redis.clear()
            hits_by_round["after four, with an empty Redis"] = _count_tier_hits(
                client, bodies, end + 4 * MINUTE
            )
    caches = {
        "L1": online_settings.cache_s,
        "L2": redis,
        "cache actor": online_settings.cache_actors,
    }
    used_tiers = {tier for counts in hits_by_round.values() for tier in counts}
    return CacheUsage(
        hits_by_round,
        [name for name, is_enabled in caches.items() if is_enabled and name not in used_tiers],
    )


def _count_tier_hits(client: httpx.Client, bodies: Sequence[Body], as_of: int) -> dict[str, int]:
    """Sends the requests as of ``as_of`` (UTC µs) and counts the features served by each tier."""
    hit_counts = Counter[str]()
    for body in bodies:
        response = client.post(
            f"/v1/models/{FAMILY}/predict",
            params={"explain": "1"},
            json={**body, "at": format_time(as_of)},
        )
        if response.status_code != 200:
            hit_counts[_FAILURE_KEY] += 1
            continue
        (features,) = response.json()["provenance"]
        hit_counts.update(feature["tier"] for feature in features.values() if feature["tier"])
    return dict(hit_counts)
