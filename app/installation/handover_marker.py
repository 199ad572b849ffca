"""Marks a home that is moving between two clusters, or that has moved to another one."""

from __future__ import annotations

from tondo.app.errors import Unavailable
from tondo.app.installation.home import Home


def refuse_during_handover(home: Home) -> None:
    """Raises Unavailable if the other cluster would miss a change that is made here."""
    if home.handover.exists():
        raise Unavailable(
            "the platform is moving, or has moved, to a new cluster",
            "Try again on the new cluster, once tondo up --take-over has finished there.",
        )
