"""Writes the Kubernetes manifests and the Dockerfile."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from tondo.app.cluster.lifecycle.service.kubernetes.chart import read_values, render_chart
from tondo.app.cluster.lifecycle.service.kubernetes.go_template import merge
from tondo.app.cluster.lifecycle.service.kubernetes.pod_settings import (
    WEBHOOK_ENV_VAR,
    build_pod_settings,
)
from tondo.app.errors import BadInput
from tondo.app.installation.libraries import required_extras
from tondo.app.installation.settings import CONFIG_DIR, Settings
from tondo.features.system.extras import EXTRA_BY_MODULE, is_module_missing

_DEFAULT_VALUES_FILE = CONFIG_DIR / "kubernetes" / "large.yaml"
_HEADER = "# Tondo on Kubernetes, for KubeRay 1.5 or later. Written by `tondo kubernetes`.\n"


@dataclass(frozen=True, slots=True)
class HeadRedis:
    """The Redis server in which the Ray head persists its state.

    ``is_cache`` means that the server is otherwise only a cache, so it may be set to evict keys.
    """

    url: str
    password_file: str
    is_cache: bool = False

    @property
    def address(self) -> str:
        """The scheme, host and port."""
        parts = urlsplit(self.url)
        return f"{parts.scheme}://{parts.hostname}:{parts.port or 6379}"


@dataclass(frozen=True, slots=True)
class KubernetesExport:
    """The paths of the generated files, and the local path of each key of the required Secret."""

    files: tuple[Path, ...]
    secrets: Mapping[str, str]
    secret_name: str


def export(
    settings: Settings, folder: Path, image: str | None = None, values_file: Path | None = None
) -> KubernetesExport:
    """Writes the chart's manifests, the Dockerfile and the locked versions to ``folder``.

    Raises SettingsError if the settings only work on a single node, and BadInput if the chart's
    values are invalid.
    """
    pod_settings = build_pod_settings(settings)
    values = read_values(values_file or _DEFAULT_VALUES_FILE)
    if values.get("settings"):
        raise BadInput(f"{values_file} contains settings", "Pass them in a file with --config.")
    values |= {"image": image or values["image"], "settings": pod_settings.changed}
    if (redis := head_redis(pod_settings.settings)) and not settings.ray.redis_url:
        url = urlsplit(redis.url)._replace(path="", query="").geturl()  # Ray uses database 0
        borrowed = {"redis_url": url, "redis_password_file": redis.password_file}
        values["settings"] = merge({"ray": borrowed}, pod_settings.changed)
    if settings.alerts.webhook_url:
        source = {"secretKeyRef": {"name": values["secret"], "key": WEBHOOK_ENV_VAR}}
        values["env"] = [*values.get("env", ()), {"name": WEBHOOK_ENV_VAR, "valueFrom": source}]
    contents = {
        "tondo.yaml": _HEADER + render_chart(values),
        "Dockerfile": _render_dockerfile(pod_settings.settings),
        "constraints.txt": (CONFIG_DIR.parent / "requirements-dev.lock").read_text(),
    }
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in contents.items():
        (folder / name).write_text(text)
    files = tuple(folder / name for name in contents)
    return KubernetesExport(files, pod_settings.secrets, values["secret"])


def head_redis(settings: Settings) -> HeadRedis | None:
    """Returns Ray's own Redis, or else the first that is not known to be a Cluster or Sentinel."""
    online, stream = settings.online, settings.stream
    servers = [HeadRedis(settings.ray.redis_url, settings.ray.redis_password_file)]
    for group in (stream, online):
        if group.backend.lends_redis:
            servers.append(HeadRedis(group.redis_url, group.redis_password_file))
    servers.append(
        HeadRedis(online.cache_redis_url, online.cache_redis_password_file, is_cache=True)
    )
    for server in servers:
        parts = urlsplit(server.url)
        if parts.hostname and {"sentinel", "fallbacks"}.isdisjoint(parse_qs(parts.query)):
            return server
    return None


def _render_dockerfile(settings: Settings) -> str:
    """Returns the Dockerfile with this environment's extras, which models may use."""
    extras = {extra for module, extra in EXTRA_BY_MODULE.items() if not is_module_missing(module)}
    names = ",".join(sorted(required_extras(settings) | extras))
    text = (CONFIG_DIR / "machine" / "Dockerfile").read_text()
    return re.sub("(?m)^ARG EXTRAS=.*", f"ARG EXTRAS={names}", text)
