"""Environment variables for starting Ray on the nodes of a multi-node cluster."""

from __future__ import annotations

import os
from pathlib import Path

from tondo.app.errors import SettingsError
from tondo.app.installation.settings import Settings
from tondo.app.installation.variables import CONFIG_VARIABLE
from tondo.features.system.telemetry import NO_RAY_REPORTS_ENV, NO_TELEMETRY_ENV

LOCAL = "/var/tmp/tondo"
"""The node-local folder. Kept short because HAProxy socket paths are limited to 97 characters."""
_RECONNECT_TIMEOUT_VARIABLE = "RAY_gcs_rpc_server_reconnect_timeout_s"


def node_environment(settings: Settings) -> dict[str, str]:
    """Returns the environment variables that are common to all cluster nodes."""
    from tondo.serving.environment import MULTI_NODE_ENV, serve_environment

    serving_settings = settings.serving
    serve_variables = serve_environment(
        LOCAL,
        metrics_port=serving_settings.haproxy_metrics_port,
        stats_port=serving_settings.haproxy_stats_port,
        threads=serving_settings.haproxy_threads,
        ports=(serving_settings.first_replica_port, serving_settings.last_replica_port),
    )
    return {**MULTI_NODE_ENV, **serve_variables, **NO_TELEMETRY_ENV, **NO_RAY_REPORTS_ENV}


def machine_environment(settings: Settings, config: Path | None) -> dict[str, str]:
    """Returns this machine's environment variables, and creates its socket folder.

    Raises SettingsError if that folder belongs to another user.
    """
    folder = Path(LOCAL)
    folder.mkdir(mode=0o700, exist_ok=True)
    if folder.stat().st_uid != os.getuid():
        message = f"folder {LOCAL} belongs to another user"
        raise SettingsError(message, "Start Ray as that user, or remove the folder.")
    variables = node_environment(settings)
    # `ray down` stops only the head. With Ray's default timeout, workers exit within a minute.
    del variables[_RECONNECT_TIMEOUT_VARIABLE]
    variables["RAY_AUTH_MODE"] = os.environ.get("RAY_AUTH_MODE", "token")
    variables["TONDO_HOME"] = str(settings.home)
    if file := config or os.environ.get(CONFIG_VARIABLE):
        variables[CONFIG_VARIABLE] = os.path.abspath(file)
    return variables
