"""The gateway's configuration: providers, models, policies, prices and limits.

The configuration comes from a YAML or JSON file. Unknown settings are rejected.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from tondo.genai_gateway.errors import BadRequest, ConfigurationError
from tondo.genai_gateway.guardrails.policy import DEFAULT_POLICY, NO_POLICY, Policy, read_policy
from tondo.genai_gateway.keys import ProjectLimits
from tondo.genai_gateway.money.prices import Price, read_price
from tondo.genai_gateway.reading import FieldReader
from tondo.genai_gateway.upstreams.routing import RetryPolicy, Route, Target, Timeouts

SCHEMAS = ("anthropic", "converse", "echo", "gemini", "minilm", "openai", "openai-responses")
_CLOUD_AUTH_TYPES = ("aws", "azure", "google")
_DEFAULT_TIMEOUTS, _DEFAULT_RETRIES = Timeouts(), RetryPolicy()
_log = logging.getLogger("tondo.gateway")
_CAPABILITIES = frozenset({"audios", "choices", "documents", "images", "schema", "tools"})


@dataclass(frozen=True, slots=True)
class ProviderConfig:
    """A provider's API schema, base URL and credential settings.

    ``secret`` is a reference to the secret, not its value. ``auth`` optionally selects cloud
    authentication: ``aws``, ``azure`` or ``google``.
    """

    name: str
    schema: str
    base_url: str = ""
    secret: str = ""
    private: bool = False
    headers: Mapping[str, str] = field(default_factory=dict)
    max_tokens_field: str = ""
    key_header: str = "authorization"
    auth: str = ""
    api_version: str = ""
    delay_s: float = 0.0
    reads_tokens: bool = False


@dataclass(frozen=True, slots=True)
class FeaturesConfig:
    """Connection settings for the prediction service that supplies features to prompts."""

    base_url: str
    secret: str = ""
    private: bool = False


@dataclass(frozen=True, slots=True)
class GatewayConfig:
    """The top-level gateway configuration."""

    providers: tuple[ProviderConfig, ...]
    routes: Mapping[str, Route]
    policies: Mapping[str, Policy] = field(default_factory=dict)
    prices: Mapping[str, Price] = field(default_factory=dict)
    projects: Mapping[str, ProjectLimits] = field(default_factory=dict)
    max_body_bytes: int = 8 * 1024 * 1024
    features: FeaturesConfig | None = None
    traces: str = ""
    replicas: int | None = None
    minilm_folder: str = ""

    @property
    def hosting_provider(self) -> str:
        """The provider of the models that the platform hosts: ``cluster``, if that name is free."""
        name, taken = "cluster", {provider.name for provider in self.providers}
        while name in taken:
            name += "_"
        return name


def read_config(data: Any) -> GatewayConfig:
    """Parses and validates a gateway configuration. Raises ConfigurationError if invalid."""
    try:
        return _parse_config(FieldReader(data, "the gateway's configuration"))
    except BadRequest as error:
        raise ConfigurationError(error.what, error.hint) from None


def _parse_config(fields: FieldReader) -> GatewayConfig:
    fields.where = ""
    folder = _parse_directory(fields, "minilm_folder")
    config = GatewayConfig(
        providers=tuple(_parse_provider(name, f) for name, f in fields.named("providers")),
        routes={name: _parse_route(name, f) for name, f in fields.named("models")},
        policies={DEFAULT_POLICY.name: DEFAULT_POLICY}
        | {name: read_policy(name, f, folder) for name, f in fields.named("policies")},
        prices={name: read_price(f) for name, f in fields.named("prices")},
        projects={name: _parse_project_limits(f) for name, f in fields.named("projects")},
        max_body_bytes=fields.integer("max_body_bytes", least=1_000) or 8 * 1024 * 1024,
        features=_parse_features(fields.inner("features", {})),
        traces=fields.text("traces", ""),
        replicas=fields.integer("replicas", least=1),
        minilm_folder=folder,
    )
    _reject_unknown(fields)
    _check_references(config)
    return config


def _parse_directory(fields: FieldReader, name: str) -> str:
    folder = fields.text(name, "")
    # Each replica has its own working directory.
    if folder and not Path(folder).expanduser().is_absolute():
        raise fields.invalid_value_error(name, "an absolute path", folder)
    return folder


def _parse_provider(name: str, fields: FieldReader) -> ProviderConfig:
    config = ProviderConfig(
        name=name,
        schema=fields.text("schema"),
        base_url=fields.text("base_url", ""),
        secret=fields.text("secret", ""),
        private=bool(fields.flag("private")),
        headers=fields.mapping("headers", {}),
        max_tokens_field=fields.text("max_tokens_field", ""),
        key_header=fields.text("key_header", "authorization"),
        auth=fields.text("auth", ""),
        api_version=str(fields.any("api_version") or ""),
        delay_s=fields.number("delay_s") or 0.0,
        reads_tokens=bool(fields.flag("reads_tokens")),
    )
    if config.schema not in SCHEMAS:
        raise fields.invalid_value_error("schema", ", ".join(SCHEMAS), config.schema)
    if config.schema not in ("echo", "minilm") and not config.base_url:
        raise fields.missing("base_url")
    if config.auth and config.auth not in _CLOUD_AUTH_TYPES:
        raise fields.invalid_value_error("auth", ", ".join(_CLOUD_AUTH_TYPES), config.auth)
    if config.api_version and config.schema != "openai":
        raise fields.invalid_value_error(
            "api_version", "omitted unless the schema is openai", config.schema
        )
    _reject_unknown(fields)
    return config


def _parse_features(fields: FieldReader) -> FeaturesConfig | None:
    if not fields.data:
        return None
    config = FeaturesConfig(
        fields.text("base_url"), fields.text("secret", ""), bool(fields.flag("private"))
    )
    _reject_unknown(fields)
    return config


def _parse_route(name: str, fields: FieldReader) -> Route:
    targets = tuple(map(_parse_target, fields.each("targets")))
    timeouts, retries = fields.inner("timeouts", {}), fields.inner("retries", {})
    route = Route(
        name=name,
        targets=targets,
        timeouts=Timeouts(
            timeouts.number("first_token_s", 0.001) or _DEFAULT_TIMEOUTS.first_token_s,
            timeouts.number("between_tokens_s", 0.001) or _DEFAULT_TIMEOUTS.between_tokens_s,
            timeouts.number("total_s", 0.001) or _DEFAULT_TIMEOUTS.total_s,
        ),
        retries=RetryPolicy(
            retries.integer("rounds", least=1) or 3,
            _parse_seconds(retries, "backoff_s", _DEFAULT_RETRIES.backoff_s),
            _parse_seconds(retries, "longest_wait_s", _DEFAULT_RETRIES.longest_wait_s),
        ),
        hedge_after_s=fields.number("hedge_after_s") or 0.0,
        policy=fields.text("policy", ""),
        cache_s=fields.integer("cache_s", least=0) or 0,
        cache_by=fields.text("cache_by", "words"),
        max_output_tokens=fields.integer("max_output_tokens", least=1) or 4096,
        allow_unpriced=bool(fields.flag("allow_unpriced")),
        projects=_parse_projects(fields),
    )
    if not targets:
        raise fields.invalid_value_error("targets", "at least one target", [])
    if route.cache_by not in ("words", "wording"):
        raise fields.invalid_value_error("cache_by", "words or wording", route.cache_by)
    for section in (fields, timeouts, retries):
        _reject_unknown(section)
    return route


def _parse_projects(fields: FieldReader) -> frozenset[str] | None:
    if fields.data.get("projects") is None:
        return None
    names = fields.items("projects")
    if not all(isinstance(name, str) and name for name in names):
        raise fields.invalid_value_error("projects", 'a list of projects, or ["*"]', names)
    return frozenset(names)


def _parse_seconds(fields: FieldReader, name: str, default: float) -> float:
    seconds = fields.number(name)
    return default if seconds is None else seconds


def _parse_target(fields: FieldReader) -> Target:
    missing_capabilities = frozenset(fields.items("lacks", []))
    if unknown_names := sorted(missing_capabilities - _CAPABILITIES):
        raise fields.invalid_value_error(
            "lacks", f"one or more of {', '.join(sorted(_CAPABILITIES))}", unknown_names
        )
    weight = fields.number("weight")
    target = Target(
        provider=fields.text("provider"),
        model=fields.text("model"),
        weight=1.0 if weight is None else weight,
        priority=fields.integer("priority", least=0) or 0,
        context_tokens=fields.integer("context_tokens", least=1) or 0,
        lacks=missing_capabilities,
        tokenizer=fields.text("tokenizer", ""),
    )
    _reject_unknown(fields)
    return target


def _parse_project_limits(fields: FieldReader) -> ProjectLimits:
    limits = ProjectLimits(
        usd_per_month=fields.number("usd_per_month") or 0.0,
        requests_per_minute=fields.integer("requests_per_minute", least=0) or 0,
        tokens_per_minute=fields.integer("tokens_per_minute", least=0) or 0,
        user_usd_per_month=fields.number("user_usd_per_month") or 0.0,
    )
    _reject_unknown(fields)
    for name, limit in fields.data.items():
        if limit == 0:
            _log.warning("%s is 0, which means no limit", fields.place(name))
    return limits


def _reject_unknown(fields: FieldReader) -> None:
    for name in fields.unread_fields():
        path = fields.place(name)
        raise ConfigurationError(
            f"{path} is not a valid setting", "Check the spelling or remove it."
        )


def _check_references(config: GatewayConfig) -> None:
    providers = {provider.name for provider in config.providers}
    for route in config.routes.values():
        for target in route.targets:
            if target.provider not in (*providers, config.hosting_provider):
                raise _undefined_reference_error(
                    route, "provider", target.provider, "providers", providers
                )
        if route.policy not in ("", NO_POLICY, *config.policies):
            raise _undefined_reference_error(
                route, "policy", route.policy, "policies", config.policies
            )
    models = {f"{t.provider}/{t.model}" for route in config.routes.values() for t in route.targets}
    for name in config.prices:
        if name.partition("/")[0] == config.hosting_provider:
            continue
        if name not in providers and not any(fnmatchcase(name, model) for model in models):
            valid_names = ", ".join(sorted(providers | models))
            _log.warning(
                "prices.%s is not used by any target: it matches none of %s", name, valid_names
            )


def _undefined_reference_error(
    route: Route, kind: str, name: str, section: str, valid_names: Iterable[str]
) -> ConfigurationError:
    return ConfigurationError(
        f"models.{route.name} uses an undefined {kind}: {name}",
        f"Add it under {section}. Defined: {', '.join(sorted(valid_names)) or 'none'}.",
    )
