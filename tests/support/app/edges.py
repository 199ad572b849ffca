"""Makes a home look as if its platform were up."""

from __future__ import annotations

import psutil

from tondo.app.installation.cluster import Cluster, write_cluster
from tondo.app.installation.compose import Platform, open_platform


def up(http: str = "") -> Platform:
    """An installation on record as up, its service at that address."""
    platform = open_platform()
    me = psutil.Process()
    settings = platform.settings.model_dump(mode="json")
    home = str(platform.home.root)
    cluster = Cluster("x", "", "", home, settings, me.pid, me.create_time(), http=http)
    write_cluster(platform.home.cluster, cluster)
    return platform
