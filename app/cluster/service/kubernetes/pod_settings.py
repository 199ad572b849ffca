"""The settings of an installation as pods need them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from tondo.app.access.private_urls import LOOPBACK
from tondo.app.errors import SettingsError
from tondo.app.installation.node_environment import LOCAL
from tondo.app.installation.settings import (
    Settings,
    checked_settings,
    deprecations,
    lacking_for_nodes,
    load_settings,
)

HOME, SECRETS = "/var/lib/tondo", "/etc/tondo/secrets"
"""The folder that all nodes share, and that with a file for each secret."""
WEBHOOK = "TONDO_ALERTS_WEBHOOK_URL"
"""This address comes from the Kubernetes secret: anyone who knows it can send alerts."""
_NOT_FOR_PODS = ("home", "bench")


@dataclass(frozen=True, slots=True)
class PodSettings:
    """Checked settings, those that differ from the defaults, and the files that hold secrets.

    ``secrets`` has the file on this machine by the name of its setting.
    """

    settings: Settings
    changed: Mapping[str, Mapping[str, Any]]
    secrets: Mapping[str, str]


def for_pods(settings: Settings) -> PodSettings:
    """Replaces what only this machine has.

    Raises SettingsError for state on one disk, for a server on this machine, and for a password
    that everybody who reads the settings would see.
    """
    for problem, hint in deprecations(settings):
        raise SettingsError(problem, hint)
    data = settings.model_dump(mode="json")
    data["http"]["host"] = "0.0.0.0"
    data["stream"]["checkpoint_dir"] = f"{LOCAL}/streams"
    secrets = dict(_secrets(data))
    for name in secrets:
        group, leaf = name.split(".")
        data[group][leaf] = f"{SECRETS}/{name}"
    checked = checked_settings(data)
    _check(checked)
    return PodSettings(checked, _changed(data), secrets)


def _secrets(data: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    for group, values in data.items():
        for leaf, value in values.items() if isinstance(values, dict) else ():
            if leaf.endswith("_file") and value:
                yield f"{group}.{leaf}", value


def _check(settings: Settings) -> None:
    if lacking := lacking_for_nodes(settings):
        raise SettingsError(
            f"{' and '.join(lacking)} would keep state on the disk of one pod",
            "Set online.store and stream.log to servers.",
        )
    for name, address in _servers(settings):
        if _host(address) in LOOPBACK:
            what = f"{name} is {address}, which pods do not reach"
            raise SettingsError(what, "Set the address that the server has in the cluster.")


def _servers(settings: Settings) -> Iterator[tuple[str, str]]:
    """Every address of a server that these settings use."""
    online, stream = settings.online, settings.stream
    if online.store == "cassandra":
        for point in online.cassandra_contact_points.split(","):
            yield "online.cassandra_contact_points", point.strip()
    else:
        yield "online.redis_url", online.redis_url
    for server in stream.kafka_servers.split(",") if stream.log == "kafka" else ():
        yield "stream.kafka_servers", server.strip()
    if stream.log == "redis":
        yield "stream.redis_url", stream.redis_url
    yield "online.cache_redis_url", online.cache_redis_url
    yield "state.url", settings.state.url
    yield "traces.url", settings.traces.url


def _host(address: str) -> str:
    return urlsplit(address if "://" in address else f"//{address}").hostname or ""


def _changed(data: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """The settings that differ from the defaults, by group."""
    defaults = load_settings(environ={}).model_dump(mode="json")
    changed = {
        group: {leaf: value for leaf, value in values.items() if value != defaults[group][leaf]}
        for group, values in data.items()
        if group not in _NOT_FOR_PODS
    }
    changed["alerts"].pop("webhook_url", None)
    return {group: values for group, values in changed.items() if values}
