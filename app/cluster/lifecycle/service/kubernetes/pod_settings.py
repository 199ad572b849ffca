"""Adapts an installation's settings for Kubernetes pods."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from tondo.app.access.private_urls import LOOPBACK_HOSTS
from tondo.app.errors import SettingsError
from tondo.app.installation.node_environment import LOCAL
from tondo.app.installation.settings import (
    Settings,
    load_settings,
    single_node_settings,
    validate_settings,
)

_POD_SECRETS_DIR = "/etc/tondo/secrets"
WEBHOOK_ENV_VAR = "TONDO_ALERTS_WEBHOOK_URL"
"""The variable for the alert webhook URL, which is a credential and so is stored as a secret."""
_EXCLUDED_GROUPS = ("home", "bench")


@dataclass(frozen=True, slots=True)
class PodSettings:
    """Settings adapted for Kubernetes pods.

    Attributes:
        settings: The complete, validated settings.
        changed: The non-default values, by group.
        secrets: The local path of each secret file, keyed by setting name.
    """

    settings: Settings
    changed: Mapping[str, Mapping[str, Any]]
    secrets: Mapping[str, str]


def build_pod_settings(settings: Settings) -> PodSettings:
    """Returns the settings with machine-specific values replaced for use in pods.

    Raises SettingsError if they use local-disk state or a loopback server.
    """
    data = settings.model_dump(mode="json")
    data["http"]["host"] = "0.0.0.0"
    data["stream"]["checkpoint_dir"] = f"{LOCAL}/streams"
    secrets = dict(_secret_files(data))
    for name in secrets:
        group, key = name.split(".")
        data[group][key] = f"{_POD_SECRETS_DIR}/{name}"
    pod_settings = validate_settings(data)
    _validate_for_pods(pod_settings)
    return PodSettings(pod_settings, _non_default_settings(data), secrets)


def _secret_files(data: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    for group, values in data.items():
        for key, value in values.items() if isinstance(values, dict) else ():
            if key.endswith("_file") and value:
                yield f"{group}.{key}", value


def _validate_for_pods(settings: Settings) -> None:
    if local_settings := single_node_settings(settings):
        raise SettingsError(
            f"{' and '.join(local_settings)} would store state on a single pod's disk",
            "Set online.store and stream.log to a server backend, such as redis.",
        )
    for name, address in _server_addresses(settings):
        if _parse_host(address) in LOOPBACK_HOSTS:
            message = f"{name} is {address}, which pods cannot reach"
            raise SettingsError(message, "Use the server's in-cluster address.")


def _server_addresses(settings: Settings) -> Iterator[tuple[str, str]]:
    """Yields the setting name and address of each server in use."""
    for setting, _, server in settings.stores():
        group = setting.partition(".")[0]
        if server is not None:
            for address in server.addresses(getattr(settings, group)):
                yield f"{group}.{server.address}", address
    yield "online.cache_redis_url", settings.online.cache_redis_url
    yield "ray.redis_url", settings.ray.redis_url
    yield "state.url", settings.state.url
    yield "traces.url", settings.traces.url


def _parse_host(address: str) -> str:
    return urlsplit(address if "://" in address else f"//{address}").hostname or ""


def _non_default_settings(data: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """Returns the settings that differ from the defaults, keyed by group."""
    defaults = load_settings(environ={}).model_dump(mode="json")
    overrides = {
        group: {key: value for key, value in values.items() if value != defaults[group][key]}
        for group, values in data.items()
        if group not in _EXCLUDED_GROUPS
    }
    overrides["alerts"].pop("webhook_url", None)
    return {group: values for group, values in overrides.items() if values}
