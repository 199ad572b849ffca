"""Writes the manifests and the recipe of the image."""

from __future__ import annotations

import importlib.metadata
import json
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import yaml
from jinja2 import Environment, FileSystemLoader, StrictUndefined

from tondo.app.cluster.service.kubernetes.pod_settings import HOME, SECRETS, WEBHOOK, for_pods
from tondo.app.installation.libraries import required_extras
from tondo.app.installation.node_environment import LOCAL, node_environment
from tondo.app.installation.settings import CONFIG_VARIABLE, CONFIGS, Settings
from tondo.features.system.extras import EXTRAS, is_missing

_TEMPLATES = CONFIGS / "kubernetes"
_MANIFESTS, _RECIPE, _VERSIONS = "tondo.yaml", "Dockerfile", "constraints.txt"


@dataclass(frozen=True, slots=True)
class Written:
    """The files, and the secrets that the cluster needs: a file of this machine for each name."""

    files: tuple[Path, ...]
    secrets: Mapping[str, str]


def export(settings: Settings, folder: Path, image: str = "tondo") -> Written:
    """Writes all files to a folder. Raises SettingsError if the settings are for one node only."""
    pods = for_pods(settings)
    templates = Environment(
        loader=FileSystemLoader(_TEMPLATES), undefined=StrictUndefined, keep_trailing_newline=True
    )
    templates.filters["json"] = json.dumps
    manifests = templates.get_template(f"{_MANIFESTS}.j2").render(
        image=json.dumps(image),
        settings=pods.settings,
        settings_text=yaml.safe_dump(dict(pods.changed), sort_keys=False).rstrip(),
        environment=_pod_environment(pods.settings),
        redis=head_redis(pods.settings),
        ray=importlib.metadata.version("ray"),
        home=HOME, local=LOCAL, secrets=SECRETS, webhook=WEBHOOK,
    )  # fmt: skip
    # Models of this installation may use any package that is installed here.
    extras = {extra for module, extra in EXTRAS.items() if not is_missing(module)}
    recipe = templates.get_template(f"{_RECIPE}.j2").render(
        python=".".join(map(str, sys.version_info[:2])),
        extras=",".join(sorted(required_extras(pods.settings) | extras)),
        home=HOME, local=LOCAL,
    )  # fmt: skip
    texts = {_MANIFESTS: manifests, _RECIPE: recipe, _VERSIONS: "".join(_installed())}
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in texts.items():
        (folder / name).write_text(text)
    return Written(tuple(folder / name for name in texts), pods.secrets)


@dataclass(frozen=True, slots=True)
class HeadRedis:
    """The Redis in which Ray's head keeps what must outlive it.

    ``address`` is as Ray takes it, ``secret`` the name of the secret with the password.
    ``is_cache`` says that nothing else demands of this Redis to keep what it has.
    """

    address: str
    user: str
    secret: str
    is_cache: bool


def head_redis(settings: Settings) -> HeadRedis | None:
    """The first Redis that the settings name; None if there is none."""
    online, stream = settings.online, settings.stream
    servers = [
        (stream.log == "redis", stream.redis_url, stream.redis_password_file, "stream.redis"),
        (online.store == "redis", online.redis_url, online.redis_password_file, "online.redis"),
        (True, online.cache_redis_url, online.cache_redis_password_file, "online.cache_redis"),
    ]
    for is_used, url, password_file, name in servers:
        place = urlsplit(url)
        if is_used and place.hostname:
            return HeadRedis(
                address=f"{place.scheme}://{place.hostname}:{place.port or 6379}",
                user=place.username or "",
                secret=f"{name}_password_file" if password_file else "",
                is_cache=name == "online.cache_redis",
            )
    return None


def _pod_environment(settings: Settings) -> dict[str, str]:
    """The variables of every pod: those of each machine, and where Tondo finds its files."""
    files = {"TONDO_HOME": HOME, CONFIG_VARIABLE: "/etc/tondo/settings/settings.yaml"}
    return files | node_environment(settings)


def _installed() -> Iterator[str]:
    """The versions that are installed here, so that the image has the same."""
    packages = {each.name.lower(): each.version for each in importlib.metadata.distributions()}
    for name, version in sorted(packages.items()):
        if name != "tondo" and "+" not in version:
            yield f"{name}=={version}\n"
