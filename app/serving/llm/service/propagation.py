"""How soon a changed key, prompt or hosted model reaches the replicas on other nodes."""

from __future__ import annotations

import time

from tondo.app.installation.gateway_home import uses_servers
from tondo.app.installation.stores.installation import Installation

FOLLOW_INTERVAL_S = 0.2
_DELAY_S = 1.0
"""The head publishes twice a second, and replicas then need up to ``FOLLOW_INTERVAL_S``."""


def wait_for_replicas(platform: Installation) -> None:
    """Gives other nodes the time to copy a change, so that the caller's next request sees it."""
    cluster = platform.cluster()
    if cluster is not None and not cluster.is_managed and uses_servers(platform.settings):
        time.sleep(_DELAY_S)
