"""The client libraries that an installation's settings require."""

from __future__ import annotations

from collections.abc import Iterator

from tondo.app.errors import SettingsError
from tondo.app.installation.settings import Settings
from tondo.features.system.extras import EXTRA_BY_MODULE, is_module_missing, module_install_hint


def missing_client_errors(settings: Settings) -> Iterator[SettingsError]:
    """Yields an error for each setting whose client library is not installed."""
    for setting, module in _required_modules(settings):
        if is_module_missing(module):
            message = f"{setting} requires module {module}, which is not installed"
            yield SettingsError(message, module_install_hint(module))


def required_extras(settings: Settings) -> frozenset[str]:
    """Returns the package extras that provide the clients for the configured servers."""
    modules = (module for _, module in _required_modules(settings))
    return frozenset(EXTRA_BY_MODULE[module.partition(".")[0]] for module in modules)


def _required_modules(settings: Settings) -> Iterator[tuple[str, str]]:
    for setting, name, server in settings.stores():
        if server is not None:
            yield f"{setting}: {name}", server.client
    if settings.state.url:
        yield "state.url", "psycopg"
    if settings.online.cache_redis_url:
        yield "online.cache_redis_url", "redis"
    if settings.traces.url:
        yield "traces.url", "opentelemetry.exporter.otlp"
    if settings.serving.grpc_port:
        yield "serving.grpc_port", "tritonclient"
