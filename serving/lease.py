"""The time for which a replica outside the platform may serve what it has copied."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.features.durations import MINUTE
from tondo.features.errors import Unavailable
from tondo.serving.inputs.fields import format_rfc3339

_CLOCK_TOLERANCE = 5 * MINUTE


@dataclass(frozen=True, slots=True)
class Lease:
    """A period by the replica's own clock (UTC µs). The default has never been valid."""

    starts_at: int = 0
    ends_at: int = 0

    def is_valid(self, now: int) -> bool:
        """Whether it covers ``now``. A clock that was reset to an earlier date does not help."""
        return self.starts_at - _CLOCK_TOLERANCE <= now < self.ends_at

    def check(self, now: int) -> None:
        """Raises Unavailable unless the lease is valid."""
        if self.is_valid(now):
            return
        if not self.ends_at:
            message = "this follower has no lease"
        elif now < self.ends_at:
            message = "this follower's clock was set back to before its lease began"
        else:
            message = f"this follower's lease ended at {format_rfc3339(self.ends_at)}"
        raise Unavailable(
            f"{message}, so its API keys and features may have been revoked or erased",
            "It serves again once it has caught up with its platform. See its log for the cause.",
        )
