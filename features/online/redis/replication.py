"""What the store on a single primary needs from that primary's replicas."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

import redis

from tondo.features.errors import Unavailable
from tondo.features.online.redis.scripts import SET_MARKER_SCRIPT
from tondo.features.system.redis_replicas import count_replicas

_WAIT_ATTEMPTS = 3
_DEFAULT_TIMEOUT_S = 2.0


class Replication(Protocol):
    """The replicas that may replace a primary."""

    def confirm_writes(self) -> None:
        """Returns once a failover cannot undo the primary's writes. Raises Unavailable."""
        ...

    def purge_replicas(self) -> bool:
        """Removes deleted data from the replicas' files. Returns False if that is not allowed."""
        ...


@dataclass(frozen=True, slots=True)
class ConnectedReplication(Replication):
    """The replicas that are connected to a server without Sentinel, such as a managed one."""

    primary: redis.Redis
    prefix: str

    def confirm_writes(self) -> None:
        wait_for_replicas(self.primary, self.prefix, self._count)

    def purge_replicas(self) -> bool:
        self.confirm_writes()
        return True  # they may not be reachable, and the erasure's proof names them

    def _count(self, attempt: int) -> int:
        return count_replicas(self.primary, is_in_doubt=attempt > 0)


def wait_for_replicas(primary: redis.Redis, prefix: str, count: Callable[[int], int]) -> None:
    """Waits until ``count(attempt)`` replicas have all earlier writes. Raises Unavailable."""
    timeout_s = primary.get_connection_kwargs().get("socket_timeout") or _DEFAULT_TIMEOUT_S
    for attempt in range(_WAIT_ATTEMPTS):
        if not (required := count(attempt)):
            return
        with primary.pipeline(transaction=False) as pipe:
            # WAIT only covers the writes up to the last one on its own connection.
            pipe.eval(SET_MARKER_SCRIPT, 1, f"{prefix}:replicated")
            pipe.wait(required, max(1, int(timeout_s * 1_000 / 2)))
            confirmed = pipe.execute()[-1]
        if confirmed >= required:
            return
    raise Unavailable(
        f"only {confirmed} of {required} Redis replicas confirmed a write",
        "Check that the replicas are running. Behind Sentinel, writes need at least one.",
    )
