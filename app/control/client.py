"""Sends commands to the control plane, through its Ray actor or an in-process service."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Protocol

from tondo.app.control.service import ControlService
from tondo.app.errors import Conflict, TondoError, Unavailable
from tondo.app.installation.cluster import NAMESPACE, Cluster, connect
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.version import RELEASE
from tondo.training.gallery import (
    AliasMove,
    Gallery,
    ModelVersion,
    Search,
    from_data,
    move_from_data,
    to_data,
)

CONTROL_ACTOR = "tondo:control"
_CALL_TIMEOUT_S = 60.0


class Control(Protocol):
    """The interface for sending commands to the control plane."""

    def ask(self, command: str, arguments: Mapping[str, Any]) -> Any:
        """Runs a command of the control service and returns its result."""
        ...


@contextmanager
def control(platform: MetadataAndLake, who: str) -> Iterator[Control]:
    """Connects to the control actor, or to an in-process service if the platform is down.

    Raises Conflict if another process holds the catalog's write lock, or if the running platform
    has an earlier release.
    """
    cluster = platform.cluster()
    if cluster is not None:
        actor = ActorControl(cluster)
        check_release(actor.call("status"))
        yield actor
        return
    try:
        catalog = platform.catalog_writer(who)
    except Conflict as error:
        raise Conflict(f"{platform.home.root}: {error.what}", error.hint) from None
    with catalog, platform.gallery_writer(who) as gallery:
        yield ControlService(catalog, gallery, platform.table_sizes)


def check_release(status: Mapping[str, Any]) -> None:
    """Raises Conflict if the control actor with this status runs an earlier release.

    A later one is accepted, since a job that began before an upgrade must still finish.
    """
    running = status.get("release", "0")  # release 1.0 did not report it
    if [*map(int, running.split("."))] < [*map(int, RELEASE.split("."))]:
        raise Conflict(
            "the platform is still running an earlier release of Tondo",
            "Finish the upgrade: tondo restart",
        )


class ActorControl:
    """A ``Control`` implementation that forwards commands to the control actor on Ray."""

    def __init__(self, cluster: Cluster) -> None:
        self._ray = connect(cluster)

    def ask(self, command: str, arguments: Mapping[str, Any]) -> Any:
        """Runs a command in the actor and returns its result; re-raises its errors."""
        return self.call("ask", command, dict(arguments))

    def call(self, method: str, *arguments: Any) -> Any:
        """Calls one of the actor's methods and returns its result."""
        from ray.exceptions import GetTimeoutError, RayActorError, RayTaskError

        try:
            actor = self._ray.get_actor(CONTROL_ACTOR, namespace=NAMESPACE)
            result_ref = getattr(actor, method).remote(*arguments)
            return self._ray.get(result_ref, timeout=_CALL_TIMEOUT_S)
        except RayTaskError as error:
            if isinstance(error.cause, TondoError):
                raise error.cause from None
            raise
        except (GetTimeoutError, RayActorError, ValueError) as error:
            raise Unavailable(
                f"the control actor is not responding: {type(error).__name__}",
                "Run tondo status. To restart the platform, run tondo down, then tondo up.",
            ) from error


@dataclass(frozen=True)
class ControlledGallery(Gallery):
    """A model registry that reads the database directly and writes through the control plane."""

    platform: MetadataAndLake
    commands: Control

    def create(self, draft: ModelVersion) -> ModelVersion:
        return from_data(self.commands.ask("create_version", {"draft": to_data(draft)}))

    def get(self, family: str, reference: int | str) -> ModelVersion:
        with self.platform.gallery() as gallery:
            return gallery.get(family, reference)

    def list(self, family: str | None = None) -> tuple[ModelVersion, ...]:
        with self.platform.gallery() as gallery:
            return gallery.list(family)

    def families(self) -> tuple[str, ...]:
        with self.platform.gallery() as gallery:
            return gallery.families()

    def search(self, search: Search) -> tuple[ModelVersion, ...]:
        with self.platform.gallery() as gallery:
            return gallery.search(search)

    def history(self, family: str) -> tuple[AliasMove, ...]:
        with self.platform.gallery() as gallery:
            return gallery.history(family)

    def label(
        self, family: str, version: int, labels: Mapping[str, str | None], *, actor: str = ""
    ) -> ModelVersion:
        arguments = {"family": family, "version": version, "labels": dict(labels), "actor": actor}
        return from_data(self.commands.ask("label_version", arguments))

    def prune(self, versions: Iterable[tuple[str, int]], *, actor: str = "") -> None:
        arguments = {"versions": [list(name) for name in versions], "actor": actor}
        self.commands.ask("prune_versions", arguments)

    def restore(self, family: str, version: int, *, actor: str = "") -> None:
        arguments = {"family": family, "version": version, "actor": actor}
        self.commands.ask("restore_version", arguments)

    def move_alias(
        self,
        family: str,
        alias: str,
        to: int | None,
        expect: int | None,
        *,
        actor: str = "",
        reason: str = "",
    ) -> AliasMove:
        alias_change = {"family": family, "alias": alias, "to": to, "expect": expect}
        arguments = {**alias_change, "actor": actor, "reason": reason}
        return move_from_data(self.commands.ask("move_alias", arguments))
