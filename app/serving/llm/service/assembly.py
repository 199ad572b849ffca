"""Builds, deploys and stops the GenAI Gateway."""

from __future__ import annotations

import logging
import math
import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from secrets import token_hex

from tondo.app.access.provider_secrets import (
    load_provider_secrets,
    read_provider_secrets,
    save_provider_secrets,
)
from tondo.app.errors import Unavailable
from tondo.app.installation.cluster import NAMESPACE, Cluster, require_connection
from tondo.app.installation.compose import Platform, platform_at
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.installation.other_nodes import (
    HomeFollower,
    HomePublisher,
    is_home_replicated,
    run_periodically,
)
from tondo.app.installation.settings import CONFIG_DIR
from tondo.app.installation.stores.installation import Installation
from tondo.app.serving.llm.results.gateway import LlmModel
from tondo.app.serving.llm.service.audit_spool import SEND_INTERVAL_S, AuditSpool
from tondo.app.serving.llm.service.config_file import load_config
from tondo.app.serving.llm.service.ledger import carry_over_spending, open_ledger, start_ledger
from tondo.app.serving.llm.service.prompt_rights import publish_service_readers
from tondo.app.serving.llm.service.propagation import FOLLOW_INTERVAL_S
from tondo.app.serving.llm.service.spending import restore_spending
from tondo.features.system.files import write_private_file
from tondo.genai_gateway.assembly import GatewayParts, open_gateway
from tondo.genai_gateway.clock import SystemClock
from tondo.genai_gateway.config import FeaturesConfig, GatewayConfig
from tondo.genai_gateway.hosting.backend import Relay, no_relay
from tondo.genai_gateway.hosting.routes import RouteTable
from tondo.genai_gateway.http import GatewayApp
from tondo.genai_gateway.keys import Caller, FileKeyStore, KeyAuthenticator
from tondo.genai_gateway.money.ledger import Ledger
from tondo.genai_gateway.prompts.evaluation import EvaluationRunStore
from tondo.genai_gateway.prompts.store import PromptStore
from tondo.genai_gateway.records.audit import AuditFile
from tondo.genai_gateway.records.metrics import MetricsRecorder, MetricsSink
from tondo.genai_gateway.records.record import Recorder
from tondo.genai_gateway.records.spans import SpanRecorder, open_tracer, otel_provider_name
from tondo.genai_gateway.upstreams.routing import Route
from tondo.serving.logs import log_as_json

_DEFAULT_CONFIG_FILE = CONFIG_DIR / "llm.yaml"


def write_default_config(home: LlmHome) -> bool:
    """Creates the default configuration file. Returns False if the file already exists."""
    if home.config.exists():
        return False
    write_private_file(home.config, _DEFAULT_CONFIG_FILE.read_text())
    return True


def build_gateway(home: str, replica: str) -> GatewayApp:
    """Builds a gateway for the installation at ``home``; Serve calls this in each replica."""
    from tondo.app.serving.llm.service.hosting.relay import ServeRelay
    from tondo.app.serving.llm.service.shared_secrets import read_shared_secrets
    from tondo.features.system.ray_internals.serve import bind_to_node_address
    from tondo.genai_gateway.on_ray import RayMetricsSink
    from tondo.serving.web.response_buffering import enable_write_coalescing
    from tondo.serving.web.shell import FastPathMiddleware

    bind_to_node_address()
    log_as_json(logging.getLogger("tondo"))
    platform, relay, spool, secrets = platform_at(Path(home)), ServeRelay(), None, None
    if is_home_replicated(platform.home):
        spool, secrets = AuditSpool(platform, replica), read_shared_secrets()
        # Each has its own thread, because calls to Ray block while the head is lost.
        run_periodically(spool.send, SEND_INTERVAL_S, "cannot send the gateway's audit records")
        run_periodically(HomeFollower(platform.home).poll, FOLLOW_INTERVAL_S)
        connect_models = partial(relay.connect, LlmHome.of(platform).hosted_models)
        run_periodically(connect_models, error_prefix="cannot connect to the hosted models")
    else:
        load_provider_secrets(platform.home.provider_secrets)
    ledger = open_ledger(platform.settings)
    app = create_gateway_app(
        platform, replica, ledger, RayMetricsSink(), relay, audit_log=spool, secrets=secrets
    )
    enable_write_coalescing()
    FastPathMiddleware.open(app)
    return app


def create_gateway_app(
    platform: Platform,
    replica: str,
    ledger: Ledger,
    meters: MetricsSink,
    relay: Relay = no_relay,
    *,
    audit_log: Recorder | None = None,
    secrets: Mapping[str, str] | None = None,
) -> GatewayApp:
    """Builds the gateway app from the platform's configuration and the given ledger and meters.

    A node with only a copy of the home passes its own ``audit_log``, and the head's ``secrets``.
    """
    secrets = secrets or {}
    files, clock = LlmHome.of(platform), SystemClock()
    metrics = MetricsRecorder(meters)
    keys = FileKeyStore([files.keys], clock, platform.home.keys)
    is_auth_disabled = platform.settings.http.auth == "off"
    anonymous_caller = (
        Caller("anonymous", "default", is_everywhere=True) if is_auth_disabled else None
    )
    audit_log = audit_log or AuditFile(files.audit / f"{clock.now()}-{replica}.jsonl")
    config = _with_default_features(load_config(files.config), platform, secrets)
    provider_names = {provider.name: otel_provider_name(provider) for provider in config.providers}
    span_recorder = SpanRecorder(
        open_tracer(config.traces) if config.traces else None, provider_names
    )
    parts = GatewayParts(
        replica=replica,
        doorkeeper=KeyAuthenticator(keys, clock, anonymous_caller),
        ledger=ledger,
        recorders=(audit_log, metrics, span_recorder),
        clock=clock,
        every_second=(metrics.flush,),
        prompts=open_prompt_store(platform),
        hosted_models=files.hosted_models,
        relay=relay,
        secrets=secrets,
        service_readers=files.service_readers,
        pseudonym_key=_pseudonym_key(files),
    )
    return open_gateway(config, parts)


def _pseudonym_key(files: LlmHome) -> bytes:
    """Returns the installation's key, which the first call creates."""
    if not files.pseudonym_key.exists():
        write_private_file(files.pseudonym_key, token_hex(), overwrite=False)
    return files.pseudonym_key.read_bytes()


def _with_default_features(
    config: GatewayConfig, platform: Installation, secrets: Mapping[str, str]
) -> GatewayConfig:
    """Defaults feature lookups to this installation's prediction service."""
    cluster, key_file = platform.cluster(), platform.home.operator_key
    if config.features is not None or cluster is None or not cluster.http:
        return config
    secret_ref = f"file:{key_file}" if key_file.exists() or f"file:{key_file}" in secrets else ""
    return replace(config, features=FeaturesConfig(cluster.http, secret_ref, private=True))


def open_prompt_store(platform: Platform) -> PromptStore:
    """Opens the platform's prompt store."""
    return PromptStore(LlmHome.of(platform).prompts)


def open_route_table(platform: Platform) -> RouteTable:
    """Reads the configured routes and the hosted models."""
    files = LlmHome.of(platform)
    return RouteTable(load_config(files.config), files.hosted_models)


def open_run_store(platform: Platform) -> EvaluationRunStore:
    """Opens the store of evaluation runs."""
    return EvaluationRunStore(LlmHome.of(platform).evaluations)


def describe_models(routes: Iterable[Route]) -> list[LlmModel]:
    """Returns a summary of each route."""
    return [
        {
            "model": route.name,
            "targets": [target.name for target in route.targets],
            "policy": route.policy,
            "cacheSeconds": route.cache_s,
        }
        for route in routes
    ]


def deploy_gateway(platform: Platform, cluster: Cluster, timeout_s: float = math.inf) -> None:
    """Deploys the gateway and its ledger on the cluster. Raises Unavailable on failure."""
    save_provider_secrets(platform.home.gateway, platform.home.provider_secrets, os.environ)
    start_ledger(platform)
    restore_spending(platform)
    # Before the home is copied to other nodes, whose replicas need both.
    _pseudonym_key(LlmHome.of(platform))
    publish_service_readers(platform)
    roll_out_replicas(platform, cluster.home, timeout_s)
    carry_over_spending(platform)


def roll_out_replicas(
    platform: Platform, home: str, timeout_s: float = math.inf, *, wait: bool = True
) -> None:
    """Replaces the replicas with those of the current configuration. Raises Unavailable."""
    import ray

    from tondo.app.serving.llm.service.placement import Placement
    from tondo.app.serving.llm.service.shared_secrets import share_secrets
    from tondo.genai_gateway.on_ray import REPLICA_CPUS, deploy
    from tondo.serving.capacity.dedicated_replicas import NO_RESOURCES
    from tondo.serving.capacity.node_pools import replica_actor_options

    config = _with_default_features(load_config(LlmHome.of(platform).config), platform, {})
    count, options = config.replicas or 1, None
    if is_home_replicated(platform.home):
        references = [each.secret for each in (*config.providers, config.features) if each]
        share_secrets(references, read_provider_secrets(platform.home.provider_secrets))
        HomePublisher(platform.home).tell()
        placement = Placement.of(ray.nodes())
        count = config.replicas or placement.default_replicas
        options = placement.actor_options(count)
    elif platform.settings.serving.reserved_pool:
        options = replica_actor_options(NO_RESOURCES, REPLICA_CPUS, is_pool_reserved=True)
    try:
        build = partial(build_gateway, home)
        deploy(build, replicas=count, placed=options, timeout_s=timeout_s, wait=wait)
    except RuntimeError as error:
        raise startup_error(str(error)) from error


def startup_error(message: str) -> Unavailable:
    """Builds a startup error from the replica traceback in Ray Serve's message."""
    lines = message.splitlines()
    error_indices = [n for n, line in enumerate(lines) if "Error: " in line]
    if not error_indices:
        return Unavailable(f"the gateway did not start: {message}", "Run `tondo doctor`.")
    error_line, *following_lines = lines[error_indices[-1] :]
    hints = [line.removeprefix("Hint: ") for line in following_lines if line.startswith("Hint: ")]
    reason = error_line.partition("Error: ")[2]
    return Unavailable(f"the gateway did not start: {reason}", *hints[:1])


def stop_gateway(platform: Installation) -> None:
    """Stops the gateway and its ledger. Raises Unavailable on failure."""
    from tondo.genai_gateway.on_ray import stop_ledger, undeploy

    require_connection(platform.cluster())
    undeploy()
    with suppress(ValueError):
        stop_ledger(NAMESPACE)
