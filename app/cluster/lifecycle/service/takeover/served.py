"""Lists what a cluster serves, so that its successor can be held to the same list."""

from __future__ import annotations

import ray

from tondo.app.installation.actor_names import EVENT_WRITER_NAME
from tondo.app.installation.cluster import actor_names
from tondo.app.installation.settings import Settings
from tondo.features.system.ray_internals.serve import get_serve_applications
from tondo.serving import on_ray as predictors


def served_models(settings: Settings) -> set[str]:
    """Returns the models that have a version on every replica that should serve them."""
    replicas = predictors.replica_statuses(settings.serving.places)
    statuses = [status for replica in replicas for status in replica]
    missing_models = {str(status["name"]) for status in statuses if status["serving"] is None}
    return {str(status["name"]) for status in statuses} - missing_models


def application_states() -> dict[str, bool]:
    """Returns whether each of the platform's Serve applications is running."""
    return {
        name: application["status"] == "RUNNING"
        for name, application in get_serve_applications().items()
        if predictors.is_platform_app(name)
    }


def accepts_events() -> bool:
    """Returns whether the event writer has been started."""
    return EVENT_WRITER_NAME in actor_names(ray)
