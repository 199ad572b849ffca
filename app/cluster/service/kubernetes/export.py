"""Writes the Kubernetes manifests and the Dockerfile."""

from __future__ import annotations

import importlib.metadata
import json
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import yaml
from jinja2 import Environment, FileSystemLoader, StrictUndefined

from tondo.app.cluster.service.kubernetes.pod_settings import (
    POD_HOME_DIR,
    POD_SECRETS_DIR,
    WEBHOOK_ENV_VAR,
    build_pod_settings,
)
from tondo.app.installation.libraries import required_extras
from tondo.app.installation.node_environment import LOCAL, node_environment
from tondo.app.installation.settings import CONFIG_DIR, Settings
from tondo.app.installation.variables import CONFIG_VARIABLE
from tondo.features.system.extras import EXTRA_BY_MODULE, is_module_missing

_TEMPLATE_DIR = CONFIG_DIR / "kubernetes"
_MANIFESTS_FILE, _DOCKERFILE, _CONSTRAINTS_FILE = "tondo.yaml", "Dockerfile", "constraints.txt"


@dataclass(frozen=True, slots=True)
class KubernetesExport:
    """The paths of the generated files, and the local path of each required secret."""

    files: tuple[Path, ...]
    secrets: Mapping[str, str]


def export(settings: Settings, folder: Path, image: str = "tondo") -> KubernetesExport:
    """Writes the manifests, Dockerfile and pip constraints to ``folder``.

    Raises SettingsError if the settings only work on a single node.
    """
    pod_settings = build_pod_settings(settings)
    templates = Environment(
        loader=FileSystemLoader(_TEMPLATE_DIR),
        undefined=StrictUndefined,
        keep_trailing_newline=True,
    )
    templates.filters["json"] = json.dumps
    manifests = templates.get_template(f"{_MANIFESTS_FILE}.j2").render(
        image=json.dumps(image),
        settings=pod_settings.settings,
        settings_text=yaml.safe_dump(dict(pod_settings.changed), sort_keys=False).rstrip(),
        environment=_pod_environment(pod_settings.settings),
        redis=head_redis(pod_settings.settings),
        ray=importlib.metadata.version("ray"),
        home=POD_HOME_DIR, local=LOCAL, secrets=POD_SECRETS_DIR, webhook=WEBHOOK_ENV_VAR,
    )  # fmt: skip
    # Models of this installation may use any package that is installed here.
    extras = {extra for module, extra in EXTRA_BY_MODULE.items() if not is_module_missing(module)}
    dockerfile = templates.get_template(f"{_DOCKERFILE}.j2").render(
        python=".".join(map(str, sys.version_info[:2])),
        extras=",".join(sorted(required_extras(pod_settings.settings) | extras)),
        home=POD_HOME_DIR, local=LOCAL,
    )  # fmt: skip
    contents = {
        _MANIFESTS_FILE: manifests,
        _DOCKERFILE: dockerfile,
        _CONSTRAINTS_FILE: "".join(_version_pins()),
    }
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in contents.items():
        (folder / name).write_text(text)
    return KubernetesExport(tuple(folder / name for name in contents), pod_settings.secrets)


@dataclass(frozen=True, slots=True)
class HeadRedis:
    """The Redis server in which the Ray head persists its state.

    ``address`` is in Ray's format, and ``secret`` names the secret that holds the password.
    ``is_cache`` means that the server is otherwise only a cache, so it may be set to evict keys.
    """

    address: str
    user: str
    secret: str
    is_cache: bool


def head_redis(settings: Settings) -> HeadRedis | None:
    """Returns the first configured Redis that is not known to be a Cluster or Sentinel."""
    online_settings, stream_settings = settings.online, settings.stream
    servers = [
        (
            stream_settings.log == "redis",
            stream_settings.redis_url,
            stream_settings.redis_password_file,
            "stream.redis",
        ),
        (
            online_settings.store == "redis",
            online_settings.redis_url,
            online_settings.redis_password_file,
            "online.redis",
        ),
        (
            True,
            online_settings.cache_redis_url,
            online_settings.cache_redis_password_file,
            "online.cache_redis",
        ),
    ]
    for is_used, url, password_file, name in servers:
        parts = urlsplit(url)
        is_single_server = {"sentinel", "fallbacks"}.isdisjoint(parse_qs(parts.query))
        if is_used and parts.hostname and is_single_server:
            return HeadRedis(
                address=f"{parts.scheme}://{parts.hostname}:{parts.port or 6379}",
                user=parts.username or "",
                secret=f"{name}_password_file" if password_file else "",
                is_cache=name == "online.cache_redis",
            )
    return None


def _pod_environment(settings: Settings) -> dict[str, str]:
    """Returns a pod's environment: the node variables plus the home and settings paths."""
    files = {"TONDO_HOME": POD_HOME_DIR, CONFIG_VARIABLE: "/etc/tondo/settings/settings.yaml"}
    return files | node_environment(settings)


def _version_pins() -> Iterator[str]:
    """Yields a version pin for each installed package, so the image matches this environment."""
    packages = {dist.name.lower(): dist.version for dist in importlib.metadata.distributions()}
    for name, version in sorted(packages.items()):
        if name != "tondo" and "+" not in version:
            yield f"{name}=={version}\n"
