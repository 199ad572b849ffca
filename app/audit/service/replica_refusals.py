"""Sends a replica's rejected requests to the audit log, from any node."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from tondo.app.installation.audit_log.record import record_refusals
from tondo.app.installation.compose import Platform, platform_at
from tondo.app.installation.other_nodes import home_placement
from tondo.serving.refusals import RejectedRequest


def send_refusals(platform: Platform, refusals: Mapping[RejectedRequest, int]) -> None:
    """Records rejected requests in the audit log.

    On a node that has only a copy of the Tondo home, the write is delegated to a Ray task on the
    node that stores the original.
    """
    if not platform.home.copied.exists():
        record_refusals(platform, refusals)
        return
    import ray

    task = ray.remote(_record_on_home_node).options(num_cpus=0, **home_placement(platform.home))
    # No timeout: an abandoned task could still run, and the retry would count twice.
    ray.get(task.remote(str(platform.home.root), dict(refusals)))


def _record_on_home_node(home: str, refusals: Mapping[RejectedRequest, int]) -> None:
    record_refusals(platform_at(Path(home)), refusals)
