"""Functions that named actors call in their own processes as they start.

An actor imports this module to unpickle its arguments. Each function therefore imports only what
its actor needs.
"""

from __future__ import annotations

import logging
from pathlib import Path
from typing import TYPE_CHECKING

from tondo.features.system.fast_imports import fast_imports
from tondo.serving.logs import log_as_json

if TYPE_CHECKING:
    from tondo.features.online.store import OnlineReads
    from tondo.serving.prediction_logs.lake_tables import LazyPredictions


def open_predictions(home: str) -> LazyPredictions:
    """Opens the prediction log inside the prediction writer's process.

    On a node that does not share the home, also keeps the local copy of the home in sync.
    """
    log_as_json(logging.getLogger("tondo"))
    with fast_imports():
        from tondo.app.installation.compose import platform_at
        from tondo.app.installation.other_nodes import HomeFollower, run_periodically
        from tondo.serving.prediction_logs.lake_tables import LazyPredictions

    platform = platform_at(Path(home))
    if platform.home.copied.exists():
        run_periodically(HomeFollower(platform.home).poll)
    return LazyPredictions(platform.lake)


def build_cache(home: str) -> OnlineReads:
    """Builds the cached online reader inside a feature cache actor's process."""
    log_as_json(logging.getLogger("tondo"))
    with fast_imports():
        from tondo.app.installation.compose import platform_at

    return platform_at(Path(home)).cache_actor_reads()
