"""Checks whether a cluster would survive the loss of its head, by where Ray keeps its state."""

from __future__ import annotations

from collections.abc import Sequence

import psutil

from tondo.app.errors import SettingsError
from tondo.app.installation.node_environment import read_ray_redis_password
from tondo.app.installation.settings import Settings

_TIMEOUT_S = 5.0


def find_control_store() -> Sequence[str] | None:
    """Returns the command line of Ray's control store, if exactly one runs on this machine."""
    processes = psutil.process_iter(["name", "cmdline"])
    commands = [each.info["cmdline"] for each in processes if each.info["name"] == "gcs_server"]
    return commands[0] if len(commands) == 1 else None


def single_head_hint(settings: Settings, control_store: Sequence[str] | None) -> str | None:
    """Returns what to do if the head is a single point of failure.

    A running ``control_store`` decides, because it may have been started with other settings.
    """
    if control_store is None:
        has_redis = bool(settings.ray.redis_url)
    else:
        has_redis = any(option.startswith("--redis_address=") for option in control_store)
    if has_redis:
        return None
    step = 'run eval "$(tondo env --head)" before you start Ray\'s head.'
    return f"Next time, {step}" if settings.ray.redis_url else f"Set ray.redis_url, and {step}"


def check_ray_redis(settings: Settings) -> None:
    """Raises SettingsError if the server at ``ray.redis_url`` cannot hold Ray's state."""
    from tondo.features.system.redis_server import find_single_server_problem

    password = read_ray_redis_password(settings)
    if problem := find_single_server_problem(settings.ray.redis_url, password, _TIMEOUT_S):
        message, hint = problem
        raise SettingsError(f"the Redis at ray.redis_url {message}", hint)
