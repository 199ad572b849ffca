"""Results for the SLO report and the home page."""

from typing_extensions import TypedDict

from tondo.app.monitoring.results.drift import SourceFreshness
from tondo.app.slo.results import ServiceLevels
from tondo.app.streams.results import StreamedSource


class DeploymentSlo(ServiceLevels):
    """A deployment measured against its SLOs; budget and burn rate are null if data is scarce."""

    freshness: list[SourceFreshness]


class ModelTraffic(TypedDict):
    """Requests since the replicas started; ``latencies`` is a histogram by upper bound in µs."""

    failed: int
    degraded: int
    latencies: dict[int, int]


class DeploymentOverview(DeploymentSlo):
    """A deployment's service levels, and its ``traffic``, which is null if no replica has any."""

    traffic: ModelTraffic | None


class AttentionItem(TypedDict):
    """A resource or part of the platform that needs attention; ``since`` is null if unknown."""

    kind: str
    name: str
    text: str
    hint: str
    since: str | None


class PlatformOverview(TypedDict):
    """What needs attention, and the state of deployments and streams at one time."""

    at: str
    needed: list[AttentionItem]
    deployments: list[DeploymentOverview]
    streams: list[StreamedSource]
