"""Loads and validates settings from the defaults, a settings file and environment variables.

No other module reads them.
"""

from __future__ import annotations

import copy
import logging
import os
import re
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Annotated, Any, Literal
from urllib.parse import quote, urlsplit

import yaml
from pydantic import (
    BaseModel,
    BeforeValidator,
    Field,
    ValidationError,
    model_validator,
)

from tondo.app.access.private_urls import LOOPBACK_HOSTS, is_secure_url
from tondo.app.catalog.validation import find_suspicious_values, validate_model
from tondo.app.errors import SettingsError
from tondo.app.installation.disks import is_shared
from tondo.app.installation.variables import (
    CONFIG_VARIABLE,
    ENV_PREFIX,
    NON_SETTING_VARIABLES,
)
from tondo.features.online.backends import ONLINE_STORES, OnlineSettings
from tondo.features.stream.backends import StreamSettings
from tondo.features.system.settings_types import (
    AbsolutePath,
    CommaSeparated,
    Port,
    Seconds,
    Server,
    SettingsGroup,
    has_password,
    split_commas,
    to_comma_separated,
)
from tondo.features.values.naming import did_you_mean
from tondo.features.values.yaml_text import read_yaml_text, yaml_source

_log = logging.getLogger("tondo.settings")
CONFIG_DIR = Path(__file__).resolve().parents[2] / "configs"
_DEFAULTS_FILE = CONFIG_DIR / "base.yaml"

_HttpUrl = Annotated[str, Field(pattern=r"^https?://[^\s/]+\S*$")]


def _bool_to_on_off(value: Any) -> Any:
    """Converts a YAML boolean to ``"on"`` or ``"off"``."""
    return ("on" if value else "off") if isinstance(value, bool) else value


def _reject_blank(value: Any) -> Any:
    """Rejects an empty path, which would mean the current directory."""
    if isinstance(value, str) and not value.strip():
        raise ValueError("must not be empty")
    return value


class HttpSettings(SettingsGroup):
    """Settings for the HTTP server that serves predictions, features and the control API."""

    host: str
    port: Port
    auth: Annotated[Literal["on", "off"], BeforeValidator(_bool_to_on_off)]
    api: Annotated[Literal["auto", "on", "off"], BeforeValidator(_bool_to_on_off)]

    @property
    def is_local(self) -> bool:
        """Whether the server listens on loopback only."""
        return self.host in LOOPBACK_HOSTS

    @model_validator(mode="after")
    def _require_auth_unless_local(self) -> HttpSettings:
        if self.auth == "off" and not self.is_local:
            raise ValueError(f"auth: off requires a loopback host, got {self.host}")
        return self


class TlsSettings(SettingsGroup):
    """The certificate that clients see, and the authority that the nodes trust."""

    certificate_file: AbsolutePath
    key_file: AbsolutePath
    names: CommaSeparated = ""
    proxy: bool = False
    local_port: Port
    node_ca_file: AbsolutePath
    node_ca_key_file: AbsolutePath

    @property
    def host_names(self) -> list[str]:
        """The parsed ``names``."""
        return split_commas(self.names)

    @model_validator(mode="after")
    def _require_pairs(self) -> TlsSettings:
        if bool(self.certificate_file) != bool(self.key_file):
            raise ValueError("certificate_file and key_file must be set together")
        if bool(self.node_ca_file) != bool(self.node_ca_key_file):
            raise ValueError("node_ca_file and node_ca_key_file must be set together")
        return self


class AuditSettings(SettingsGroup):
    """Settings for the audit log."""

    reads: bool


class SignOnSettings(SettingsGroup):
    """Settings for single sign-on with OpenID Connect. An empty ``issuer`` disables it."""

    issuer: str
    client_id: str
    public_client_secret: str
    audiences: CommaSeparated
    name_claim: str
    groups_claim: str
    scopes: Annotated[str, Field(pattern=r"(^|\s)openid(\s|$)")]
    operators: CommaSeparated
    viewers: CommaSeparated

    @model_validator(mode="after")
    def _validate_issuer(self) -> SignOnSettings:
        if self.issuer and not is_secure_url(self.issuer):
            raise ValueError(f"issuer {self.issuer} must start with https:// unless on loopback")
        if bool(self.issuer) != bool(self.client_id):
            raise ValueError("issuer and client_id must be set together")
        return self


class RaySettings(SettingsGroup):
    """Settings for the Ray cluster that ``tondo up`` starts or joins."""

    port: Port
    temp_dir: str
    num_cpus: Annotated[int, Field(ge=1)]
    object_store_bytes: Annotated[int, Field(ge=80_000_000)]
    redis_url: Annotated[str, Field(pattern=r"^(rediss?://[^\s/]+\S*)?$")]
    redis_password_file: AbsolutePath

    @model_validator(mode="after")
    def _validate_redis(self) -> RaySettings:
        if has_password(self.redis_url):
            raise ValueError("redis_url contains a password: put it in redis_password_file")
        url = urlsplit(self.redis_url)
        if url.query or url.path not in ("", "/", "/0"):
            raise ValueError("redis_url must name one server, without a database or options")
        return self


class PortSettings(SettingsGroup):
    """The port setting for a Ray service."""

    port: Port


class MetricsSettings(PortSettings):
    """The metrics port, and the Prometheus and Grafana URLs used by the Ray dashboard."""

    prometheus_url: _HttpUrl
    grafana_url: _HttpUrl


class ServingSettings(SettingsGroup):
    """Settings for predictor replicas, prediction logging and HAProxy."""

    replicas: Annotated[int, Field(ge=1)] | Literal["auto"]
    max_replicas: Annotated[int, Field(ge=0)]
    min_free_cores: Annotated[float, Field(ge=0, le=1)]
    replica_cpus: Annotated[float, Field(gt=0)]
    max_in_flight: Annotated[int, Field(ge=1)]
    own_tiers: Annotated[
        str, BeforeValidator(to_comma_separated), Field(pattern=r"^([1-4](,[1-4])*)?$")
    ]
    reserved_nodes: bool
    reserved_pool: bool
    log_rate: Annotated[float, Field(ge=0, le=1)]
    batch_ms: Annotated[float, Field(ge=0, allow_inf_nan=False)]
    model_bytes: Annotated[int, Field(ge=1)]
    haproxy_metrics_port: Port
    haproxy_stats_port: Port
    haproxy_threads: Annotated[int, Field(ge=0, le=64)]
    grpc_port: Annotated[int, Field(ge=0, le=65535)]
    first_replica_port: Port
    last_replica_port: Port

    @property
    def places(self) -> tuple[int, ...]:
        """The replica pools: 0 for the shared pool, plus each tier with dedicated replicas."""
        tiers = {int(tier) for tier in self.own_tiers.split(",") if tier}
        return (0, *sorted(tiers | {1} if self.reserved_nodes else tiers))

    @property
    def redundant_replicas(self) -> int:
        """The minimum replica count for a pool that serves a tier 1 or 2 model."""
        return 2 if self.replicas == "auto" else self.replicas

    @property
    def replica_limit(self) -> int:
        """The maximum replica count per pool."""
        return max(self.redundant_replicas, self.max_replicas)

    @model_validator(mode="after")
    def _validate_port_range(self) -> ServingSettings:
        required_ports = self.replica_limit * len(self.places)
        if self.last_replica_port - self.first_replica_port < required_ports - 1:
            raise ValueError(
                f"port range {self.first_replica_port} to {self.last_replica_port} is too small "
                f"for {required_ports} replicas"
            )
        return self


class StateSettings(SettingsGroup):
    """The database for resources, model versions and tables. Defaults to files in the home."""

    url: Annotated[str, Field(pattern=r"^(postgresql://.*)?$")]
    password_file: AbsolutePath

    @model_validator(mode="after")
    def _reject_inline_password(self) -> StateSettings:
        if has_password(self.url):
            raise ValueError("url contains a password: put it in password_file")
        return self

    @property
    def sqlalchemy_uri(self) -> str:
        """The SQLAlchemy URI including the password, or "" if no database is configured."""
        if not self.url:
            return ""
        address = self.url.removeprefix("postgresql://")
        if self.password_file:
            user, _, host = address.rpartition("@")
            password = quote(Path(self.password_file).read_text().strip(), safe="")
            address = f"{user}:{password}@{host}"
        return f"postgresql+psycopg://{address}"


class StorageSettings(SettingsGroup):
    """Object storage for tables and model packages. Defaults to folders in the home.

    ``cache_bytes`` limits the size of each node's local cache.
    """

    url: Annotated[str, Field(pattern=r"^((s3|gs|abfss)://[^/\s]+.*)?$")]
    cache_bytes: Annotated[int, Field(ge=0)]


class ControlSettings(SettingsGroup):
    """The control loop's interval and timeouts."""

    interval_s: Seconds
    validation_timeout_s: Seconds
    staging_timeout_s: Seconds
    keep_logs_s: Annotated[int, Field(ge=0)]


class FollowerSettings(SettingsGroup):
    """Settings for followers, such as the length of their lease."""

    lease_s: Annotated[int, Field(ge=10, le=10 * 365 * 86_400)]


class AlertSettings(SettingsGroup):
    """Alert receivers. The webhook signing secret is stored in a separate file."""

    webhook_url: Annotated[str, Field(pattern=r"^(https?://[^\s/]+\S*)?$")]
    webhook_secret_file: AbsolutePath
    receivers_file: AbsolutePath

    @property
    def has_receiver(self) -> bool:
        """Whether any alert receiver is configured."""
        return bool(self.webhook_url or self.receivers_file)


class TraceSettings(SettingsGroup):
    """Settings for OpenTelemetry tracing: the collector URL and the sampling rate."""

    url: Annotated[str, Field(pattern=r"^(https?://[^\s/]+\S*)?$")]
    rate: Annotated[float, Field(ge=0, le=1)]


class LakeSettings(SettingsGroup):
    """The lake's ingestion limits, history retention and external catalog."""

    future_tolerance_s: Annotated[int, Field(ge=0)]
    snapshots_h: Annotated[int, Field(ge=1)]
    days: Annotated[int, Field(ge=0)]
    unfinished_h: Annotated[int, Field(ge=1)]
    maintain_s: Annotated[int, Field(ge=0)]
    catalog: str
    catalog_prefix: Annotated[str, Field(pattern=r"^[a-z0-9_]*$")]
    outside: str


class TrainingSettings(SettingsGroup):
    """Settings for training runs. Prices can be in any currency; 0 means unknown."""

    sent_code: Annotated[Literal["on", "developers", "off"], BeforeValidator(_bool_to_on_off)]
    variables: CommaSeparated
    max_loss: Annotated[float, Field(ge=0)]
    cache_bytes: Annotated[int, Field(ge=0)]
    cpu_hour_price: Annotated[float, Field(ge=0, allow_inf_nan=False)]
    gpu_hour_price: Annotated[float, Field(ge=0, allow_inf_nan=False)]


class ModelSettings(SettingsGroup):
    """Settings for model imports. ``trusted_keys`` lists the trusted public signing keys."""

    trusted_keys: Annotated[
        str,
        BeforeValidator(to_comma_separated),
        Field(pattern=r"^(ed25519:[0-9a-f]{64}(, *ed25519:[0-9a-f]{64})*)?$"),
    ]

    @property
    def keys(self) -> tuple[str, ...]:
        """The trusted keys as a tuple."""
        return tuple(key.strip() for key in self.trusted_keys.split(",") if key)


class LlmSettings(SettingsGroup):
    """The programs that serve hosted language models, as names on the PATH or as paths."""

    llama_server: Annotated[str, Field(min_length=1)]
    vllm: Annotated[str, Field(min_length=1)]


class BenchSettings(SettingsGroup):
    """Python interpreter paths for benchmark baselines that run in separate environments."""

    feast_python: str
    litellm_python: str
    mlflow_python: str
    mlserver_python: str


class Settings(SettingsGroup):
    """All of an installation's settings. ``load_settings`` makes ``home`` an absolute path."""

    home: Annotated[Path, BeforeValidator(_reject_blank)]
    http: HttpSettings
    tls: TlsSettings
    audit: AuditSettings
    sign_on: SignOnSettings
    state: StateSettings
    storage: StorageSettings
    ray: RaySettings
    dashboard: PortSettings
    metrics: MetricsSettings
    serving: ServingSettings
    control: ControlSettings
    followers: FollowerSettings
    alerts: AlertSettings
    traces: TraceSettings
    stream: StreamSettings
    lake: LakeSettings
    online: OnlineSettings
    training: TrainingSettings
    models: ModelSettings
    llm: LlmSettings
    bench: BenchSettings

    @property
    def min_replicas(self) -> int:
        """The minimum replica count for a pool with no tier 1 or 2 model."""
        is_on_demand = self.serving.replicas == "auto" and self.http.is_local
        return 1 if is_on_demand else self.serving.redundant_replicas

    @property
    def requires_tls(self) -> bool:
        """Whether keys arrive from other machines, and no proxy is declared to encrypt them."""
        is_loopback = self.http.is_local or re.fullmatch(r"127(\.\d+){3}", self.http.host)
        return not is_loopback and not self.tls.proxy

    @property
    def serves_tls(self) -> bool:
        """Whether the HTTP and gRPC ports use TLS, with a given or a generated certificate."""
        return self.requires_tls or bool(self.tls.certificate_file)

    def stores(self) -> Iterator[tuple[str, str, Server | None]]:
        """Yields the setting, name and server of each online store in use, and of the event log."""
        yield "online.store", self.online.store, self.online.backend.server
        yield "stream.log", self.stream.log, self.stream.backend.server
        for name in self.online.stores[1:]:
            yield "online.other_stores", name, ONLINE_STORES[name].server

    def with_local_state(self) -> Settings:
        """Returns these settings with resources, models and tables in the home, not on servers."""
        sections = {"state": self.state, "storage": self.storage}
        return self.model_copy(
            update={name: each.model_copy(update={"url": ""}) for name, each in sections.items()}
        )

    @model_validator(mode="after")
    def _validate_remote_storage(self) -> Settings:
        """Checks that table files and their catalog are either both local or both remote."""
        if bool(self.state.url) != bool(self.storage.url):
            raise ValueError("state.url and storage.url must be set together")
        return self

    @model_validator(mode="after")
    def _require_unique_ports(self) -> Settings:
        keys_by_port: dict[int, str] = {}
        serving = self.serving
        ports = {
            "http.port": self.http.port,
            "ray.port": self.ray.port,
            "dashboard.port": self.dashboard.port,
            "metrics.port": self.metrics.port,
            "serving.haproxy_metrics_port": serving.haproxy_metrics_port,
            "serving.haproxy_stats_port": serving.haproxy_stats_port,
            "serving.grpc_port": serving.grpc_port,
            "tls.local_port": self.tls.local_port if self.serves_tls else 0,
        }
        for key, port in ports.items():
            other_key = keys_by_port.setdefault(port, key) if port else key
            if other_key != key:
                raise ValueError(
                    f"{other_key} and {key} must use different ports, but both are {port}"
                )
        return self


def single_node_settings(settings: Settings) -> list[str]:
    """Returns the names of the settings that restrict the platform to a single node."""
    embedded_stores = [setting for setting, _, server in settings.stores() if server is None]
    has_separate_disks = bool(settings.storage.url) and not is_shared(settings.home)
    has_local_checkpoints = settings.stream.checkpoint_dir or has_separate_disks
    return embedded_stores if has_local_checkpoints else [*embedded_stores, "stream.checkpoint_dir"]


def load_settings(
    config: Path | None = None,
    environ: Mapping[str, str] | None = None,
    directory: Path | None = None,
    *,
    warns: bool = True,
) -> Settings:
    """Loads ``configs/base.yaml``, overridden by a settings file and then the environment.

    ``config`` defaults to ``TONDO_CONFIG``. A relative ``home`` is resolved against ``directory``.
    Raises SettingsError if a setting is unknown or invalid.
    """
    environ = os.environ if environ is None else environ
    file = config or environ.get(CONFIG_VARIABLE)
    overrides = _read_settings_file(Path(file)) if file else {}
    data = _merge_settings(_load_defaults(), overrides, str(file))
    settings = validate_settings(_apply_environment(data, environ))
    if file and warns:
        _warn_about_coerced_values(overrides, settings, str(file))
    try:
        home = (directory or Path.cwd()) / settings.home.expanduser()
    except RuntimeError as error:
        message = f"invalid setting home = {str(settings.home)!r}: {error}"
        raise SettingsError(message, "Use an absolute path.") from None
    return settings.model_copy(update={"home": Path(os.path.abspath(home))})


def _warn_about_coerced_values(overrides: Mapping[str, Any], settings: Settings, file: str) -> None:
    for path, value, parsed_value in find_suspicious_values(
        overrides, settings.model_dump(mode="json")
    ):
        key = ".".join(map(str, path))
        if value is not None:
            _log.warning(
                "%s: %s is %s; interpreting it as %g", file, key, str(value).lower(), parsed_value
            )
        elif parsed_value not in ("", None) and not isinstance(
            parsed_value, dict
        ):  # a group may be all comments
            _log.warning("%s: %s is blank and will be ignored", file, key)


def with_address(settings: Settings, host: str | None, port: int | None) -> Settings:
    """Overrides the HTTP address, for a process that has no other ports. Raises SettingsError."""
    address = {name: v for name, v in {"host": host, "port": port}.items() if v is not None}
    try:
        http = validate_model(HttpSettings, {**settings.http.model_dump(), **address})
    except ValidationError as error:
        problem = error.errors()[0]["msg"].removeprefix("Value error, ")
        raise SettingsError(f"invalid address: {problem}", "Check --host and --port.") from None
    return settings.model_copy(update={"http": http})


def config_file(config: Path | None, environ: Mapping[str, str]) -> str:
    """Returns the absolute path of the active settings file, or ""."""
    file = config or environ.get(CONFIG_VARIABLE)
    return str(Path(file).absolute()) if file else ""


def parse_saved_settings(data: Mapping[str, Any], home: Path | str) -> Settings:
    """Parses a running platform's saved settings, filling in defaults for missing keys."""
    merged_data = {**_load_defaults(), "home": home}
    for name, default in merged_data.items():
        if isinstance(default, dict):
            merged_data[name] = {**default, **data.get(name, {})}
    return validate_settings(merged_data)


def validate_settings(data: Mapping[str, Any]) -> Settings:
    """Validates raw settings. Raises SettingsError naming the first invalid key."""
    try:
        return validate_model(Settings, data)
    except ValidationError as error:
        raise _settings_error(error) from None


_NEEDS_SHUTDOWN_PATTERN = re.compile(
    r"(ray|dashboard|metrics|state|storage|tls)\.|http\.(host|port)|online\.store|stream\.log"
    r"|serving\.(haproxy_\w+|first_replica_port|last_replica_port)"
)
"""Settings that a restart cannot change: data locations, and those read by Ray or HAProxy."""


def reload_settings(
    current_settings: Settings, file: Path | None, environ: Mapping[str, str] | None = None
) -> tuple[Settings, list[str], list[str]]:
    """Applies the current settings file and environment to a running platform's settings.

    Returns the new settings, the keys that were applied, and the keys that need a full shutdown.
    """
    current_values = current_settings.model_dump(mode="json")
    data = (
        _merge_settings(current_values, _read_settings_file(file), str(file))
        if file
        else current_values
    )
    data = _apply_environment(data, os.environ if environ is None else environ)
    desired_settings = validate_settings(
        {**data, "home": current_values["home"], "bench": current_values["bench"]}
    )
    applied_names, deferred_names = list[str](), list[str]()
    for group, values in desired_settings.model_dump(
        mode="json", exclude={"home", "bench"}
    ).items():
        for name, value in values.items():
            if value != current_values[group][name]:
                key = f"{group}.{name}"
                (deferred_names if _NEEDS_SHUTDOWN_PATTERN.match(key) else applied_names).append(
                    key
                )
                current_values[group][name] = (
                    current_values[group][name] if _NEEDS_SHUTDOWN_PATTERN.match(key) else value
                )
    return validate_settings(current_values), applied_names, deferred_names


def format_overrides(settings: Settings) -> str:
    """Formats the non-default settings, reducing URLs to their host to avoid leaking secrets."""
    defaults, current_values = (
        _load_defaults(),
        settings.model_dump(mode="json", exclude={"home", "bench"}),
    )
    return ", ".join(
        f"{group}.{name}={_redact_url(str(value))}"
        for group, values in current_values.items()
        for name, value in values.items()
        if value != defaults[group][name]
    )


def _redact_url(text: str) -> str:
    scheme, separator, rest = text.partition("://")
    return f"{scheme}{separator}{rest.rpartition('@')[2].partition('/')[0]}" if separator else text


def variables() -> dict[str, str]:
    """Maps environment variables to setting keys, e.g. ``TONDO_HTTP_PORT`` to ``http.port``."""
    names = {f"{ENV_PREFIX}HOME": "home"}
    for group, field in Settings.model_fields.items():
        kind = field.annotation
        if isinstance(kind, type) and issubclass(kind, SettingsGroup):
            names |= {f"{ENV_PREFIX}{group}_{n}".upper(): f"{group}.{n}" for n in kind.model_fields}
    return names


@cache
def _load_defaults() -> dict[str, Any]:
    """Returns the default settings, read once per process."""
    return _read_settings_file(_DEFAULTS_FILE)


def _read_settings_file(path: Path) -> dict[str, Any]:
    try:
        data = read_yaml_text(yaml_source(path))
    except OSError as error:
        raise SettingsError(
            f"cannot read settings file {path}: {error.strerror}",
            f"For examples, see {CONFIG_DIR}/*.yaml.",
        ) from None
    except (yaml.YAMLError, UnicodeDecodeError) as error:
        raise SettingsError(
            f"settings file {path} is not valid YAML: {error}", f"See {_DEFAULTS_FILE}."
        ) from None
    if data is None:
        return {}
    if not isinstance(data, dict):
        raise SettingsError(f"settings file {path} is not a mapping", f"See {_DEFAULTS_FILE}.")
    return data


def _merge_settings(
    base: dict[str, Any], overrides: Mapping[str, Any], source: str
) -> dict[str, Any]:
    merged_data = dict(base)
    for key, value in overrides.items():
        if key not in base:
            raise SettingsError(
                f"{source}: unknown setting {key!r}", did_you_mean(key, base, "settings")
            )
        if value is None:  # such as a group whose every line is commented out
            continue
        if isinstance(base[key], dict):
            if not isinstance(value, Mapping):
                raise SettingsError(
                    f"{source}: {key} is a group of settings and must be a mapping",
                    f"Known: {', '.join(base[key])}.",
                )
            value = _merge_settings(base[key], value, source)
        merged_data[key] = value
    return merged_data


def _apply_environment(data: dict[str, Any], environ: Mapping[str, str]) -> dict[str, Any]:
    keys = variables()
    merged_data = copy.deepcopy(data)
    for name in sorted(
        n for n in environ if n.startswith(ENV_PREFIX) and n not in NON_SETTING_VARIABLES
    ):
        if name not in keys:
            raise SettingsError(
                f"environment variable {name} does not match any setting",
                did_you_mean(name, keys, "variables"),
            )
        *groups, setting = keys[name].split(".")
        (merged_data[groups[0]] if groups else merged_data)[setting] = environ[name]
    return merged_data


def _settings_error(error: ValidationError) -> SettingsError:
    issue = error.errors()[0]
    key, value = ".".join(str(part) for part in issue["loc"][:2]), issue.get("input")
    variable = next((v for v, setting in variables().items() if setting == key), "")
    suffix = "" if isinstance(value, Mapping | BaseModel) else f" = {value!r}"
    variable_hint = f", or set {variable}" if variable else ""
    return SettingsError(
        f"setting{f' {key}' if key else 's'}{suffix}: {issue['msg'].removeprefix('Value error, ')}",
        f"Set it in the --config file{variable_hint}. {_DEFAULTS_FILE} lists every key.",
    )
