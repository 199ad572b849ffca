"""Interfaces through which the control loop manages replicas and actors, with in-memory fakes."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, replace
from typing import Protocol

from tondo.app.catalog.deployment_status import (
    ReplicaModelReport,
    ReplicaReports,
    ValidationVerdict,
    VersionCandidate,
)
from tondo.app.errors import Unavailable
from tondo.app.serving.deployments import LoadSample, ReplicaStage
from tondo.features.definitions.sources import Source
from tondo.serving.arms.evidence import Tally
from tondo.serving.capacity.dedicated_replicas import (
    DEFAULT_LIMITS,
    NO_RESOURCES,
    DedicatedAppStatus,
    ReplicaLimits,
    ReplicaResources,
)
from tondo.serving.models.desired import DesiredState

CandidateValidator = Callable[[str, VersionCandidate], ValidationVerdict]
"""A callback that validates a model family's candidate version before it is served."""


class ClusterRuntime(Protocol):
    """Observes and changes the cluster's replicas and actors. Every change is idempotent."""

    def replicas(self) -> Sequence[ReplicaReports] | None:
        """Returns each replica's loaded models, or None if Serve is not responding."""
        ...

    def push(self, state: DesiredState) -> None:
        """Sends the desired state to all replicas. Raises Unavailable if Serve is down."""
        ...

    def actors(self) -> frozenset[str]:
        """Returns the names of the platform's running actors, excluding the control actor."""
        ...

    def actors_to_relocate(self) -> frozenset[str]:
        """Returns the names of the actors that should be restarted on another node."""
        ...

    def refresh_streams(self, sources: Sequence[Source]) -> None:
        """Makes stream workers reload any sources that have changed."""
        ...

    def remote_nodes(self) -> frozenset[str]:
        """Returns the addresses of the nodes that do not share this node's disk."""
        ...

    def start(self, name: str) -> None:
        """Starts a named actor if it is not already running."""
        ...

    def stop(self, name: str) -> None:
        """Stops a named actor permanently, if it is running."""
        ...


class DedicatedReplicaManager(Protocol):
    """Manages replicas that are dedicated to a single model."""

    def list_replicas(self) -> Mapping[str, DedicatedAppStatus] | None:
        """Returns the dedicated replicas by model, or None if Serve is not responding."""
        ...

    def move(
        self,
        model: str,
        to: ReplicaStage,
        needs: ReplicaResources = NO_RESOURCES,
        limits: ReplicaLimits = DEFAULT_LIMITS,
    ) -> None:
        """Starts transitioning a model's dedicated replicas to stage ``to``, without blocking."""
        ...

    def work(self) -> LoadSample | None:
        """Returns each model's busy time, or None if Serve is not responding."""
        ...

    def idle_times(self) -> Mapping[str, int] | None:
        """Returns the time (µs) since each model's last request, or None if it is unknown."""
        ...


class MemoryDedicatedReplicas(DedicatedReplicaManager):
    """An in-memory fake for tests. Replicas report as ready when ``state`` is ``RUNNING``."""

    def __init__(self) -> None:
        self.state = "RUNNING"
        self.worked: LoadSample | None = None
        self.moves: list[tuple[str, ReplicaStage]] = []
        self._stages: dict[str, tuple[ReplicaStage, ReplicaResources, ReplicaLimits]] = {}
        self.idle: dict[str, int] | None = {}

    def list_replicas(self) -> Mapping[str, DedicatedAppStatus]:
        is_up = self.state == "RUNNING"
        return {
            model: DedicatedAppStatus(
                self.state,
                int(is_up),
                stage == ReplicaStage.ASKED,
                resources,
                limits,
                int(not is_up),
            )
            for model, (stage, resources, limits) in self._stages.items()
        }

    def move(
        self,
        model: str,
        to: ReplicaStage,
        needs: ReplicaResources = NO_RESOURCES,
        limits: ReplicaLimits = DEFAULT_LIMITS,
    ) -> None:
        self.moves.append((model, to))
        self._stages[model] = to, needs, limits
        if to == ReplicaStage.NONE:
            del self._stages[model]

    def work(self) -> LoadSample | None:
        return self.worked

    def idle_times(self) -> Mapping[str, int] | None:
        return self.idle


class MemoryClusterRuntime(ClusterRuntime):
    """An in-memory cluster for tests. Add a digest to ``unloadable`` to simulate a load failure.

    Set ``count`` to None to simulate a Serve outage. The first replica reports ``tallies`` for
    every model with a split. Actors in ``misplaced`` are reported as crowded until they restart.
    """

    def __init__(self) -> None:
        self.count: int | None = 2
        self.unloadable: dict[str, str] = {}
        self.running: set[str] = set()
        self.misplaced: set[str] = set()
        self.others: set[str] = set()
        self.pushes: list[DesiredState] = []
        self.tallies: dict[str, Tally] = {}
        self._held: list[dict[str, ReplicaModelReport]] = [{}, {}]

    def replicas(self) -> Sequence[ReplicaReports] | None:
        if self.count is None:
            return None
        reports = [dict(replica) for replica in self._held]
        arms = {arm: asdict(tally) for arm, tally in self.tallies.items()}
        for split in self.pushes[-1].splits if self.pushes else ():
            evidence = {"stage": split.stage, "since": 0, "arms": arms}
            reports[0][split.model] = replace(reports[0][split.model], evidence=evidence)
        return tuple(reports)

    def push(self, state: DesiredState) -> None:
        if self.count is None:
            raise Unavailable("Serve is not responding")
        self.pushes.append(state)
        for replica in self._held:
            reports = {}
            for model in state.models:
                old_report = replica.get(model.name, ReplicaModelReport(None, "", False))
                report = ReplicaModelReport(model.version, model.digest, True)
                if reason := self.unloadable.get(model.digest, ""):
                    report = ReplicaModelReport(
                        old_report.version, old_report.digest, False, reason
                    )
                reports[model.name] = replace(report, generation=state.generation)
            replica.clear()
            replica.update(reports)

    def simulate_restart(self) -> None:
        """Simulates a restart of all replicas by clearing their loaded models."""
        self._held = [{} for _ in self._held]

    def actors(self) -> frozenset[str]:
        return frozenset(self.running)

    def actors_to_relocate(self) -> frozenset[str]:
        return frozenset(self.misplaced & self.running)

    def refresh_streams(self, sources: Sequence[Source]) -> None:
        """Does nothing, because the fake actors have no sources to reload."""

    def remote_nodes(self) -> frozenset[str]:
        return frozenset(self.others)

    def start(self, name: str) -> None:
        self.running.add(name)
        self.misplaced.discard(name)

    def stop(self, name: str) -> None:
        self.running.discard(name)
