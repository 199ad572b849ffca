"""The control actor's entry point, which is cheap to unpickle."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.features.system.fast_imports import fast_imports

if TYPE_CHECKING:
    from tondo.app.cluster.lifecycle.service.loop.plane import ControlPlane


def load_control_plane(home: str) -> ControlPlane:
    """Imports and builds the control plane inside the control actor's process."""
    with fast_imports():
        from tondo.app.cluster.lifecycle.service.loop.on_ray import build_plane

    return build_plane(home)
