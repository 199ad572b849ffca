"""What the control plane needs from the cluster to host language models."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol

from tondo.app.catalog.specs import LanguageModelSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerObservation:
    """The state of a model's replicas.

    Attributes:
        configuration: What ``deploy`` was last given as this, or "" if that is unknown.
        unplaced: The replicas that have waited a while for a node.
        is_updating: Whether replicas of an earlier configuration may still be answering.
        progress: The step of a starting replica, its finished bytes, and their total.
        failure: The error and hint of the last replica to start, if it failed.
        crash: How and when (UTC µs) a server last exited by itself.
        folder_digest: What the last replica to start found in the model's folder, "" if the model
            is no folder, or None before any has started.
        failed_adapter: The last adapter that could not be loaded for a request, and when (UTC µs).
    """

    configuration: str = ""
    running: int = 0
    starting: int = 0
    unplaced: int = 0
    is_updating: bool = False
    progress: tuple[str, int, int] | None = None
    failure: tuple[str, str] | None = None
    crash: tuple[str, int] | None = None
    folder_digest: str | None = None
    failed_adapter: tuple[str, int] | None = None


class ModelServers(Protocol):
    """Runs the replicas of language models, by name."""

    def observe(self) -> Mapping[str, ServerObservation]:
        """Returns the state of every model that is deployed."""
        ...

    def pin(self, spec: LanguageModelSpec) -> str:
        """Returns the model's name with its current revision. It blocks; raises HostingError."""
        ...

    def deploy(self, name: str, spec: LanguageModelSpec, configuration: str) -> None:
        """Starts or replaces a model's replicas, without waiting for them."""
        ...

    def remove(self, name: str) -> None:
        """Stops a model's replicas, once they have finished their requests."""
        ...

    def check_adapter(self, name: str, model: str, adapter: str, adapters: tuple[str, ...]) -> None:
        """Has a replica of a pinned model try an adapter. It blocks; raises HostingError."""
        ...
