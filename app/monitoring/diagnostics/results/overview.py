"""Results for the SLO report and the home page."""

from typing import TypedDict

from tondo.app.data.streams import StreamedSource
from tondo.app.monitoring.quality import SourceFreshness
from tondo.app.monitoring.slo import ServiceLevels
from tondo.app.serving.deployments import AttentionItem


class DeploymentSlo(ServiceLevels):
    """A deployment's SLO targets and measured service levels.

    The error budget and burn rate are null if there were too few requests to compute them.
    """

    freshness: list[SourceFreshness]


class ModelTraffic(TypedDict):
    """A model's request counts since the replicas started.

    ``latencies`` is a histogram keyed by bucket upper bound in microseconds.
    """

    failed: int
    degraded: int
    latencies: dict[int, int]


class DeploymentOverview(DeploymentSlo):
    """A deployment's service levels and traffic. ``traffic`` is null if none was reported."""

    traffic: ModelTraffic | None


class PlatformOverview(TypedDict):
    """A snapshot of the platform's open issues, deployments and streams."""

    at: str
    needed: list[AttentionItem]
    deployments: list[DeploymentOverview]
    streams: list[StreamedSource]
