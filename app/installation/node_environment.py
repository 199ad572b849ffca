"""Environment variables for starting Ray on the nodes of a multi-node cluster."""

from __future__ import annotations

import os
from collections.abc import Sequence
from importlib.metadata import version
from pathlib import Path
from urllib.parse import unquote, urlsplit

from tondo.app.errors import SettingsError
from tondo.app.installation.private_files import require_private_files
from tondo.app.installation.settings import Settings
from tondo.app.installation.tls import tls_environment
from tondo.app.installation.variables import CONFIG_VARIABLE
from tondo.features.system.privacy import make_private
from tondo.features.system.ray_internals.start import PRIVATE_FILES_ENV
from tondo.features.system.telemetry import NO_RAY_REPORTS_ENV, NO_TELEMETRY_ENV

LOCAL = "/var/tmp/tondo"
"""The node-local folder. Kept short because HAProxy socket paths are limited to 97 characters."""
_NAMESPACE_VARIABLE = "RAY_external_storage_namespace"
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
    serve_variables |= tls_environment(with_node_tls(settings).tls, LOCAL)
    no_reports = {**NO_TELEMETRY_ENV, **NO_RAY_REPORTS_ENV}
    return {**MULTI_NODE_ENV, **serve_variables, **PRIVATE_FILES_ENV, **no_reports}


def with_node_tls(settings: Settings) -> Settings:
    """Adds the files that ``tondo env`` generates, if the settings need TLS and name none."""
    from tondo.app.installation.generated_tls import with_generated_files

    return with_generated_files(settings, Path(LOCAL, "tls"))


def machine_environment(
    settings: Settings, config: Path | None, names: Sequence[str] = ()
) -> dict[str, str]:
    """Returns this machine's environment variables, and creates its sockets' folder.

    With TLS between nodes, it also issues the node's certificate, which includes the DNS ``names``.
    Raises SettingsError if the folder belongs to another user, and BadInput if a secret is exposed.
    """
    from tondo.app.installation.generated_tls import derive_authority
    from tondo.app.installation.node_certificate import issue_node_certificate

    folder = Path(LOCAL)
    folder.mkdir(mode=0o700, exist_ok=True)
    if folder.stat().st_uid != os.getuid():
        message = f"folder {LOCAL} belongs to another user"
        raise SettingsError(message, "Start Ray as that user, or remove the folder.")
    make_private(folder)
    require_private_files(settings)
    variables = node_environment(settings)
    if settings.requires_tls and not settings.tls.node_ca_file:
        derive_authority(folder / "tls")
    variables |= issue_node_certificate(with_node_tls(settings).tls, folder / "tls", names)
    if not settings.ray.redis_url:  # no new head could recover the workers, so they need not wait
        del variables[_RECONNECT_TIMEOUT_VARIABLE]
    variables["RAY_AUTH_MODE"] = os.environ.get("RAY_AUTH_MODE", "token")
    variables["TONDO_HOME"] = str(settings.home)
    if file := config or os.environ.get(CONFIG_VARIABLE):
        variables[CONFIG_VARIABLE] = os.path.abspath(file)
    return variables


def head_environment(settings: Settings) -> dict[str, str]:
    """Returns the variables with which Ray's head keeps its state in ``ray.redis_url``.

    Ray takes the user and password only as options, so these two have KubeRay's names.
    """
    url = urlsplit(settings.ray.redis_url)
    if not url.hostname:
        return {}
    address = url.netloc.rpartition("@")[2] + ("" if url.port else ":6379")
    return {
        "RAY_REDIS_ADDRESS": f"{url.scheme}://{address}",
        _NAMESPACE_VARIABLE: os.environ.get(_NAMESPACE_VARIABLE) or _storage_namespace(),
        "REDIS_USERNAME": unquote(url.username or ""),
        "REDIS_PASSWORD": read_ray_redis_password(settings),
    }


def read_ray_redis_password(settings: Settings) -> str:
    """Returns the password for ``ray.redis_url``, or "". Raises SettingsError."""
    file = settings.ray.redis_password_file
    try:
        return Path(file).read_text().strip() if file else ""
    except OSError as error:
        message = f"cannot read {file}: {error.strerror}"
        raise SettingsError(message, "Check ray.redis_password_file.") from None


def _storage_namespace() -> str:
    """Names a cluster by its head's address, which a replacement must keep, and Ray's version.

    Two clusters that overlap in an upgrade then never read each other's state.
    """
    import ray

    return f"tondo-{ray.util.get_node_ip_address()}-ray-{version('ray')}"
