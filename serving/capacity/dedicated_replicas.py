"""Assigns models to shared or dedicated replicas.

Dedicated replicas isolate a tier or model from other traffic. A tier's replicas use a path prefix
from ``/t1`` to ``/t4``; shared replicas use no prefix.
"""

from __future__ import annotations

import re
from dataclasses import asdict, dataclass

from tondo.features.durations import MINUTE
from tondo.serving.arms.split import strip_arm_suffix

SHARED_GROUP = 0
ReplicaGroup = int | str
"""Identifies a replica group: a tier number, a model name or ``SHARED_GROUP``."""


@dataclass(frozen=True, slots=True)
class ReplicaPlacement:
    """The tiers with dedicated replicas (``apart``) and this replica's group (``mine``)."""

    apart: frozenset[int] = frozenset()
    mine: ReplicaGroup = SHARED_GROUP

    def serves_model(self, model: str, tier: int) -> bool:
        """Whether this replica serves the given model or arm, based on its name and tier."""
        return self.mine == (
            strip_arm_suffix(model) if isinstance(self.mine, str) else self.group_for_tier(tier)
        )

    def group_for_tier(self, tier: int) -> int:
        """Returns the replica group that serves a tier."""
        return tier if tier in self.apart else SHARED_GROUP


SHARED_PLACEMENT = ReplicaPlacement()
"""All replicas serve all tiers."""


def tier_path_prefix(group: ReplicaGroup) -> str:
    """Returns a tier's path prefix, or an empty string for any other replica group."""
    return f"/t{group}" if group and isinstance(group, int) else ""


DEDICATED_PREFIX = "tondo-own-"
"""The prefix of the names of Serve applications for one model."""
LANGUAGE_MODEL_PREFIX = "tondo-lm-"
"""The prefix for hosted language models, whose replicas serve no predictions."""
DELETING = "DELETING"
_READY_STATE = "RUNNING"
_FAILED_STATES = ("DEPLOY_FAILED", "UNHEALTHY")
_SAFE_NAME_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")


@dataclass(frozen=True, slots=True)
class ReplicaResources:
    """The resources of each dedicated replica: GPUs (may be fractional) and memory (GB).

    ``gpu_type`` is Ray's accelerator type, such as ``A10G``. If ``cpus`` is 0, the platform's
    default applies. ``node_pool`` restricts the replicas to nodes with that pool label.
    """

    gpus: float = 0
    gpu_type: str = ""
    memory_gb: float = 0
    cpus: float = 0
    node_pool: str = ""

    def describe(self) -> str:
        """Lists the resources that are set, as in a deployment's spec."""
        return ", ".join(
            f"{name}: {value if isinstance(value, str) else format(value, 'g')}"
            for name, value in asdict(self).items()
            if value
        )


NO_RESOURCES = ReplicaResources()


@dataclass(frozen=True, slots=True)
class ReplicaLimits:
    """The bounds on a model's replica count. Both are None if the platform's bounds apply.

    A replica is removed ``delay_us`` after it was last needed.
    """

    minimum: int | None = None
    maximum: int | None = None
    delay_us: int = 5 * MINUTE


DEFAULT_LIMITS = ReplicaLimits()


@dataclass(frozen=True, slots=True)
class DedicatedAppStatus:
    """The state and running replica count of a model's dedicated Serve application.

    ``is_asked`` is True if HAProxy routes the model's requests to the dedicated replicas rather
    than the shared replicas. ``needs`` describes the resources that the replicas were started with.
    It and ``limits`` are unknown until ``is_configured``, shortly after the application is created.
    """

    state: str
    running: int = 0
    is_asked: bool = False
    needs: ReplicaResources = NO_RESOURCES
    limits: ReplicaLimits = DEFAULT_LIMITS
    starting: int = 0
    is_configured: bool = True
    unplaced: int = 0
    """The number of replicas that have waited over a minute for a node."""

    @property
    def is_starting(self) -> bool:
        """Whether the first replicas are starting, or are waiting for a node."""
        return self.state == "DEPLOYING" and self.starting > 0 and not self.is_asked

    @property
    def is_ready(self) -> bool:
        """Whether all replicas have loaded the model."""
        return self.state == _READY_STATE

    @property
    def has_failed(self) -> bool:
        """Whether all replicas have died or failed to start."""
        return self.state in _FAILED_STATES and not self.running


def supports_dedicated_replicas(model: str) -> bool:
    """Whether a model name is safe to use unescaped in URLs and HAProxy's configuration."""
    return _SAFE_NAME_PATTERN.fullmatch(model) is not None


def dedicated_route_prefix(model: str) -> str:
    """Returns the route prefix for a model's dedicated application.

    Ray inserts the prefix into HAProxy's configuration between ``path_beg`` and a slash, where it
    is parsed as two paths. While no dedicated replica is available, HAProxy falls back to Ray's
    proxy, which does not match the prefix and routes requests to the shared replicas.

    This relies on how Ray generates HAProxy's configuration. ``make test-ray`` verifies it against
    the latest Ray version.
    """
    if not supports_dedicated_replicas(model):
        raise ValueError(f"{model!r} is not valid in HAProxy's configuration")
    return f"/v1/models/{model}/ /v2/models/{model}"
