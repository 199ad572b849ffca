"""Measures each model's request outcomes against its project's SLOs."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, cached_property, partial
from typing import Any, NamedTuple

from tondo.app.catalog.chains import chains_by_model_name
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.served_models import project_specs, served_models, services_by_family
from tondo.app.catalog.specs import ProjectSpec
from tondo.app.catalog.store import Catalog
from tondo.app.errors import TondoError, Unavailable
from tondo.app.installation.cluster import connect
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.monitoring.alerts import AlertStore
from tondo.app.monitoring.diagnostics.results.overview import DeploymentSlo, ModelTraffic
from tondo.app.monitoring.quality import Freshness, SourceFreshness, check_freshness
from tondo.app.monitoring.slo import (
    RECENT_WINDOW,
    SLO_WINDOW,
    Downtime,
    ServiceLevels,
    SloCounts,
    SloLedger,
    SloPeriod,
    SloWindowStats,
)
from tondo.app.serving.deployments import (
    NOT_SERVING_MESSAGE,
    Health,
    HealthSignals,
    not_serving_reason,
)
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.sources import Source
from tondo.features.durations import MINUTE, SECOND, duration
from tondo.features.offline.lake import Lake

_TIMEOUT_S = 10.0
_ZERO_COUNTS = SloCounts()
_STALE_AFTER = MINUTE
"""How long without new counts before counting is considered to have stopped."""


class ModelServiceLevels(NamedTuple):
    """A deployed model or chain, with its project's SLOs and its request outcomes."""

    model: str
    deployment: Resource
    promised: ProjectSpec
    month: SloWindowStats
    hour: SloWindowStats
    health: Health

    @property
    def budget_left(self) -> float | None:
        """The fraction of the error budget that remains, or None if there is too little data."""
        used_fraction = self.month.spent(self.promised.slo.availability)
        return None if used_fraction is None else max(1 - used_fraction, 0.0)

    def data(self) -> ServiceLevels:
        """Returns the service levels as an API result."""
        slo = self.promised.slo
        return {
            "deployment": self.deployment.name,
            "kind": self.deployment.kind,
            "model": self.model,
            "project": self.deployment.project,
            "tier": self.promised.tier,
            "promised": {
                "availability": slo.availability,
                "p99Ms": slo.p99_ms,
                "freshness": duration(slo.freshness),
            },
            "month": _to_slo_period(self.month),
            "hour": _to_slo_period(self.hour),
            "budgetLeft": self.budget_left,
            "burnRate": self.hour.spent(slo.availability),
            "state": self.health.state,
            "problem": self.health.problem,
        }


def measure_models(platform: MetadataStores, project: str = "") -> list[ModelServiceLevels]:
    """Returns service levels for all deployed models and chains, optionally in one project.

    Raises NotFound if the project does not exist.
    """
    snapshot = _LedgerSnapshot(platform)
    with platform.catalog() as catalog:
        if project:
            catalog.get("Project", project)
        resources = catalog.resources("Chain", "Deployment", "Project")
        creation_times = catalog.creation_times("Chain", "Deployment") if snapshot.downtime else {}
        signals = replace(snapshot.signals, unserved=_unserved_reasons(catalog))
    projects, levels = project_specs(resources), []
    for model, resource in (
        served_models(resources) | dict(chains_by_model_name(resources))
    ).items():
        if project in ("", resource.project):
            spec, created_at = projects[resource.project], creation_times.get(resource.address, 0)
            month, hour = (
                snapshot.period(model, duration, created_at)
                for duration in (SLO_WINDOW, RECENT_WINDOW)
            )
            health = signals.health(model, resource.address, spec.slo.availability)
            levels.append(ModelServiceLevels(model, resource, spec, month, hour, health))
    return levels


def unhealthy_deployments(
    platform: MetadataStores, deployments: Iterable[Resource]
) -> dict[str, Health]:
    """Returns the health of the unhealthy deployments, keyed by name."""
    with platform.catalog() as catalog:
        projects = project_specs(catalog.resources("Project"))
        unserved_reasons = _unserved_reasons(catalog)
    signals = replace(_LedgerSnapshot(platform).signals, unserved=unserved_reasons)
    health_by_name = {}
    for deployment in deployments:
        model, slo = (
            deployment.spec.get("model") or deployment.spec["family"],
            projects[deployment.project].slo,
        )
        health_by_name[deployment.name] = signals.health(
            model, deployment.address, slo.availability
        )
    return {
        name: deployment for name, deployment in health_by_name.items() if deployment.state != "ok"
    }


def _unserved_reasons(catalog: Catalog) -> dict[str, str]:
    """Returns why each unavailable deployment or chain is not serving, keyed by address."""
    stored_resources = catalog.list("Chain", "Deployment")
    deployments = (each for each in stored_resources if each.resource.kind == "Deployment")
    reasons = {
        d.resource.address: reason for d in deployments if (reason := not_serving_reason(d.status))
    }
    if not reasons:
        return {}
    resources = [each.resource for each in stored_resources]
    unserved_models = {
        model for model, each in served_models(resources).items() if each.address in reasons
    }
    for chain in chains_by_model_name(resources).values():
        if unserved_parts := [
            part["name"] for part in chain.spec["parts"] if part["model"] in unserved_models
        ]:
            reasons[chain.address] = f"{NOT_SERVING_MESSAGE} for its part {unserved_parts[0]}"
    return reasons


class _LedgerSnapshot:
    """A snapshot of the SLO ledger, including downtime or monitoring gaps since its last entry."""

    def __init__(self, platform: Installation) -> None:
        self._now = now = platform.clock.now()
        ledger, is_running = SloLedger(platform.home.levels), platform.cluster() is not None
        self._get_counts = cache(partial(ledger.recent_counts, now=now))
        self._coverage = coverage = ledger.coverage(now, has_rates=not is_running)
        self._unobserved_us, self._ongoing_downtime = 0, Downtime(now, now)
        self.downtime = list(coverage.downtime)
        if is_running:
            gap = now - (coverage.until or _started_at(platform))
            self._unobserved_us = gap if gap > _STALE_AFTER else 0
        elif coverage.until is not None:  # recorded in the ledger at the next start
            self._ongoing_downtime = Downtime(coverage.until, now)
            self.downtime.append(self._ongoing_downtime)
        self._downtime_since = cache(
            lambda since: sum(outage.length(since) for outage in self.downtime)
        )
        alerts, _ = AlertStore(platform.home.alerts).read(now)
        self.signals = HealthSignals(
            is_running=is_running,
            is_proxy_up=not any(
                end == coverage.until and fraction == 1 for _, end, fraction in self.downtime
            ),
            unobserved=self._unobserved_us,
            last_minute=ledger.last_minute_counts(now),
            alerts={alert.resource: alert.text for alert in alerts if alert.ended is None},
        )

    def period(self, model: str, duration: int, created_at: int) -> SloWindowStats:
        """Returns a model's counts for the last ``duration`` µs.

        Downtime before the model was deployed is ignored.
        """
        counts, start = (
            self._get_counts(duration).get(model, _ZERO_COUNTS),
            max(self._now - duration, created_at),
        )
        estimated_requests = self._coverage.estimates.get(duration, {}).get(model, 0)
        if missed_requests := round(
            self._coverage.rates.get(model, 0) * self._ongoing_downtime.length(start)
        ):
            counts = replace(counts, failed=counts.failed + missed_requests)
        downtime, unobserved_us = self._downtime_since(start), min(self._unobserved_us, duration)
        return SloWindowStats(
            counts, self._now - start, estimated_requests + missed_requests, downtime, unobserved_us
        )


def _started_at(platform: Installation) -> int:
    """Returns when the platform was last started or restarted (UTC µs)."""
    with suppress(FileNotFoundError):
        return platform.home.cluster.stat().st_mtime_ns // 1_000
    return platform.clock.now()


def service_levels(
    platform: Platform, project: str = "", *, has_freshness: bool = True
) -> list[DeploymentSlo]:
    """Returns each deployment's SLOs and measured service levels.

    Pass ``has_freshness=False`` to skip the source freshness lookup. Raises NotFound if the project
    does not exist.
    """
    models = measure_models(platform, project)
    if not has_freshness:
        return [{**model.data(), "freshness": []} for model in models]
    with platform.catalog() as catalog:
        services = services_by_family(catalog.resources("ModelFamily"))
    freshness_cache, rows = _FreshnessCache(platform, platform.clock.now()), list[DeploymentSlo]()
    for model in models:
        service = services.get(model.deployment.spec.get("family", ""))  # a chain has none
        freshness = (
            freshness_cache.for_service(service, model.promised.slo.freshness) if service else []
        )
        rows.append({**model.data(), "freshness": freshness})
    return rows


def _to_slo_period(period: SloWindowStats) -> SloPeriod:
    counts = period.counts
    return {
        "requests": counts.requests,
        "failed": counts.failed,
        "late": counts.late,
        "availability": period.availability,
        # Replicas and proxies are read at different times.
        "lateShare": min(counts.late / counts.answered, 1.0) if counts.answered else None,
        "estimated": period.estimated,
        "downSeconds": period.downtime / SECOND,
        "unobservedSeconds": period.unobserved / SECOND,
    }


@dataclass(eq=False)
class _FreshnessCache:
    """Caches source freshness lookups across deployments."""

    platform: Platform
    now: int
    _cache: dict[tuple[str, int], Freshness] = field(default_factory=dict)

    def for_service(self, service: str, allowed: int) -> list[SourceFreshness]:
        """Returns the freshness of each source that a feature service reads."""
        try:
            views = resolve(self._library, service).views
        except TondoError:  # the service cannot be resolved yet
            return []
        sources = {view.view.source.name: view.view.source for view in views}
        return [self._source_freshness(source, allowed).data() for source in sources.values()]

    def _source_freshness(self, source: Source, max_age: int) -> Freshness:
        key = source.name, max_age
        if key not in self._cache:
            self._cache[key] = Freshness(source.name, None)
            if source.at is not None or source.table in self._tables:
                with suppress(Unavailable):  # an unreachable external table
                    (self._cache[key],) = check_freshness(self._lake, [source], self.now, max_age)
        return self._cache[key]

    @cached_property
    def _library(self) -> Library:
        return self.platform.library()

    @cached_property
    def _lake(self) -> Lake:
        return self.platform.lake()

    @cached_property
    def _tables(self) -> frozenset[str]:
        return frozenset(self._lake.tables())


def collect_traffic(platform: Installation) -> dict[str, ModelTraffic]:
    """Returns each model's request counts since the replicas started; empty if they are down.

    ``latencies`` is a histogram keyed by bucket upper bound (µs).
    """
    cluster = platform.cluster()
    if cluster is None:
        return {}
    connect(cluster)
    from tondo.serving.on_ray import collect_traffic as traffic_of

    try:
        replicas = traffic_of(platform.settings.serving.places, _TIMEOUT_S)
    except Exception:  # the overview reports outages separately
        return {}
    return merge_traffic(replicas)


def merge_traffic(replicas: Iterable[Mapping[str, Any]]) -> dict[str, ModelTraffic]:
    """Sums the per-model counts from several replicas."""
    counts = defaultdict[str, Counter[str]](Counter)
    latencies = defaultdict[str, Counter[int]](Counter)
    for models in replicas:
        for model, (failed, degraded, buckets) in models.items():
            counts[model].update(failed=failed, degraded=degraded)
            latencies[model].update(buckets)
    return {
        model: {
            "failed": counts[model]["failed"],
            "degraded": counts[model]["degraded"],
            "latencies": {bucket_upper_bound(b): n for b, n in sorted(buckets.items())},
        }
        for model, buckets in latencies.items()
    }


def bucket_upper_bound(bucket: int) -> int:
    """Returns the upper bound (µs) of an ``Outcomes.latencies`` bucket."""
    return round(2 ** (bucket / 2))
