"""What the store on a single primary needs from that primary's replicas."""

from __future__ import annotations

from typing import Protocol


class Replication(Protocol):
    """The replicas that may replace a primary."""

    def confirm_writes(self) -> None:
        """Returns once a failover cannot undo the primary's writes. Raises Unavailable."""
        ...

    def purge_replicas(self) -> bool:
        """Removes deleted data from the replicas' files. Returns False if that is not allowed."""
        ...


class NoReplication(Replication):
    """A standalone server, whose replicas, if any, are unknown."""

    def confirm_writes(self) -> None:
        pass

    def purge_replicas(self) -> bool:
        return True
