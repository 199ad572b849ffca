"""Raises an alert for followers that are silent or failing."""

from __future__ import annotations

from collections.abc import Iterator

from tondo.app.catalog.platform_parts import FOLLOWERS
from tondo.app.check_failures import Unknown
from tondo.app.installation.follower_registry import FollowerRegistry
from tondo.app.installation.home import Home
from tondo.app.monitoring.alerts.policy.findings import Alert, Finding
from tondo.features.durations import MINUTE
from tondo.features.reading.limits import list_some

_RECONNECT_TIME = MINUTE
"""How long followers need to find a platform that has just started."""
_HINT = "Run: tondo followers list. If one is gone for good: tondo followers remove NAME"


def follower_alerts(home: Home, started_at: int, now: int) -> Iterator[Finding]:
    """Yields one alert that names all unhealthy followers. Times are UTC µs."""
    followers = FollowerRegistry(home).followers()
    unhealthy = {
        state: [each.name for each in followers if each.state(now) == state]
        for state in ("silent", "failing")
    }
    if unhealthy["silent"] and now - started_at < _RECONNECT_TIME:
        yield Unknown()
    elif any(unhealthy.values()):
        parts = (
            f"{state} followers: {list_some(each)}" for state, each in unhealthy.items() if each
        )
        yield Alert(FOLLOWERS, "follower", "; ".join(parts), _HINT)
