"""Reconciles hosted language models and their adapters, and publishes them as gateway routes."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from typing import Any

from tondo.app.catalog.clearance import Gatekeeper
from tondo.app.catalog.language_models import (
    DEGRADED,
    FAILED,
    PENDING,
    READY,
    STARTING,
    AdapterState,
    AdapterVersion,
    adapter_state,
)
from tondo.app.catalog.resources import Status, StatusCondition, StoredResource
from tondo.app.catalog.specs import AdapterSpec, LanguageModelSpec
from tondo.app.catalog.store import Catalog
from tondo.app.errors import Conflict, NotFound, TondoError
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.models.runs import BackgroundChecks, submit_unless_active
from tondo.app.serving.llm.service.hosting.attempts import RETRY_DELAY, Attempts
from tondo.app.serving.llm.service.hosting.gateway_facts import GatewayFacts, read_gateway_facts
from tondo.app.serving.llm.service.hosting.port import ModelServers, ServerObservation
from tondo.app.serving.llm.service.hosting.statuses import Health, server_health
from tondo.app.serving.llm.service.prompt_features import pinned_prompt
from tondo.app.serving.llm.service.propagation import wait_for_replicas
from tondo.features.definitions.fingerprint import fingerprint_of
from tondo.genai_gateway.hosting.routes import HostedModel, write_hosted_models
from tondo.training.gallery import Gallery, check_not_pruned
from tondo.training.language.package import AdapterManifest, read_adapter_manifest
from tondo.training.package.reasons import summarize_error

_MAX_RETRY_DELAY = 15 * RETRY_DELAY
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _Base:
    """A language model after a round. Its spec names the pinned revision, once that is known."""

    spec: LanguageModelSpec
    health: Health
    weights: str = ""
    """Changes whenever all adapters need another check."""


class HostingController:
    """Each ``step`` is quick, and safe to interrupt. ``wake`` asks for the next one."""

    def __init__(
        self,
        platform: Platform,
        catalog: Catalog,
        gallery: Gallery,
        servers: ModelServers,
        wake: Callable[[], None],
    ) -> None:
        self._platform, self._catalog, self._gallery = platform, catalog, gallery
        self._servers, self._clock = servers, platform.clock
        keeper = Gatekeeper(catalog, gallery, platform.artifacts(), platform.clock)
        self._checks = BackgroundChecks(keeper, partial(submit_unless_active, platform))
        self._attempts = Attempts(platform.clock, wake)
        self._manifest = lru_cache(1_024)(self._read_manifest)
        self._failures: dict[str, tuple[int, int]] = {}
        """For each failed model, when it is deployed again, and the delay before that."""
        self._adapter_failures: dict[str, int] = {}
        """By digest, when an adapter last failed a request. That makes its check outdated."""

    def step(self) -> bool:
        """Runs one round, and returns whether something is starting."""
        models, adapters = self._catalog.list("LanguageModel"), self._catalog.list("Adapter")
        observations, gateway = self._servers.observe(), read_gateway_facts(self._platform)
        for name in observations.keys() - {stored.resource.name for stored in models}:
            with _logged_errors(f"removing {name}"):
                self._servers.remove(name)
        statuses: list[tuple[StoredResource, Health, Mapping[str, Any]]] = []
        bases, routes = dict[str, _Base](), list[HostedModel]()
        for stored in models:
            name = stored.resource.name
            base, detail = self._reconcile_model(stored, observations.get(name))
            bases[name] = base
            route = _route(name, name, base.spec.policy, base.health)
            routes.append(replace(route, project=stored.resource.project))
            statuses.append((stored, _with_gateway(base.health, routes[-1], gateway), detail))
        for stored in adapters:
            if base_of_adapter := bases.get(stored.resource.spec["base"]):
                state, health = self._reconcile_adapter(stored, base_of_adapter, adapters)
                route, health = self._adapter_route(stored, base_of_adapter, state, health)
                routes.append(replace(route, adapters=_kept_digests(state)))
                statuses.append((stored, _with_gateway(health, route, gateway), state.data()))
        # First, so that whoever waits for a status can then send a request.
        if write_hosted_models(LlmHome.of(self._platform).hosted_models, _share_adapters(routes)):
            wait_for_replicas(self._platform)
        for stored, health, new_detail in statuses:
            self._save(stored, health, new_detail)
        self._attempts.end_round()
        return any(base.health.phase == STARTING for base in bases.values())

    def _reconcile_model(
        self, stored: StoredResource, seen: ServerObservation | None
    ) -> tuple[_Base, dict[str, Any]]:
        name, old = stored.resource.name, stored.status.detail
        spec = LanguageModelSpec.model_validate(stored.resource.spec)
        detail: dict[str, Any] = {"resourceVersion": stored.version, "model": spec.model}
        # All replicas must run the same weights, even if the repository has changed meanwhile.
        pinned = old.get("pinned", "") if old.get("model") == spec.model else ""
        if not pinned:
            pin = self._attempts.outcome((name, stored.version), partial(self._servers.pin, spec))
            if pin is None:
                return _Base(spec, Health(STARTING, "looking for the model")), detail
            if pin.error is not None:
                return _Base(spec, Health(FAILED, pin.error.what, pin.error.hint)), detail
            pinned = pin.value
        pinned_spec = spec.model_copy(update={"model": pinned, "policy": ""})
        configuration = fingerprint_of(pinned_spec.model_dump())
        was_edited = old.get("resourceVersion") != stored.version
        if (
            seen is None
            or seen.configuration != configuration
            or self._should_retry(name, seen, was_edited)
        ):
            try:
                self._servers.deploy(name, pinned_spec, configuration)
            except Exception as error:  # the other models must still be reconciled
                message = f"its replicas cannot be deployed: {summarize_error(error)}"
                phase = DEGRADED if seen and seen.running else FAILED
                return _Base(spec, Health(phase, message, "Run: tondo doctor")), detail
            seen = ServerObservation(starting=1)
        detail |= {"pinned": pinned, "replicas": seen.running}
        health = server_health(spec, seen, self._clock.now())
        if health.phase == STARTING and seen.progress:
            detail["progress"] = {"done": seen.progress[1], "total": seen.progress[2]}
        folder_digest = old.get("digest", "") if seen.folder_digest is None else seen.folder_digest
        detail["digest"] = folder_digest
        weights = fingerprint_of([name, pinned, bool(spec.gpus), folder_digest])
        if seen.failed_adapter is not None:
            digest, failed_at = seen.failed_adapter
            self._adapter_failures[digest] = failed_at
        return _Base(spec.model_copy(update={"model": pinned}), health, weights), detail

    def _should_retry(self, name: str, seen: ServerObservation, was_edited: bool) -> bool:
        """Whether to deploy a failed model again: after any edit, or at growing intervals."""
        is_serving = seen.running > 0 and not seen.is_updating
        if is_serving:
            self._failures.pop(name, None)
        if seen.failure is None or is_serving:
            return False
        now = self._clock.now()
        due_at, delay = self._failures.setdefault(name, (now + RETRY_DELAY, RETRY_DELAY))
        if not was_edited and (now < due_at or seen.progress):
            return False
        delay = min(2 * delay, _MAX_RETRY_DELAY)
        self._failures[name] = now + delay, delay
        return True

    def _reconcile_adapter(
        self, stored: StoredResource, base: _Base, adapters: Sequence[StoredResource]
    ) -> tuple[AdapterState, Health]:
        """Switches to the target version once a replica has loaded and tried it."""
        spec, state = AdapterSpec.model_validate(stored.resource.spec), adapter_state(stored)
        is_checked = bool(state.serving and state.checked_on == self._check_id(state.serving, base))
        try:
            version = self._gallery.get(spec.family, spec.reference)
            check_not_pruned(version)
        except (Conflict, NotFound) as error:
            return state, Health(DEGRADED if is_checked else PENDING, error.what, error.hint)
        target = AdapterVersion(version.version, version.digest)
        if is_checked and state.serving == target:
            return state, Health(READY, f"serving version {target.version} on {spec.base}")
        if target not in (state.serving, state.previous) and (
            health := self._check_promotion(stored, target, state, is_checked)
        ):
            return state, health
        if base.health.phase not in (READY, DEGRADED) or not base.weights:
            return state, Health(STARTING, f"waiting for {spec.base}: {base.health.message}")
        siblings = [each for each in adapters if each.resource.spec["base"] == spec.base]
        digests = (
            *(digest for each in siblings for digest in _wanted_digests(each, self._gallery)),
        )
        check = partial(
            self._servers.check_adapter, spec.base, base.spec.model, target.digest, digests
        )
        check_id = self._check_id(target, base)
        outcome = self._attempts.outcome((target, check_id), check)
        if outcome is None:
            return state, Health(STARTING, f"loading version {target.version}")
        if outcome.error is not None:
            message = f"version {target.version} cannot be served: {outcome.error.what}"
            return state, Health(DEGRADED if is_checked else FAILED, message, outcome.error.hint)
        previous = state.previous if state.serving == target else state.serving
        health = Health(READY, f"serving version {target.version} on {spec.base}")
        return AdapterState(spec.family, target, previous, check_id), health

    def _check_promotion(
        self, stored: StoredResource, target: AdapterVersion, state: AdapterState, is_serving: bool
    ) -> Health | None:
        """Returns the adapter's health while a version may not get its callers."""
        clearance = self._checks.for_resource(stored.resource, target.version, state.serving)
        if clearance.state == "passed":
            return None
        if clearance.state != "held":
            message = f"version {target.version} is waiting, because {clearance.why}"
            return Health(DEGRADED if is_serving else PENDING, message)
        name = f"{stored.resource.spec['family']}:{target.version}"
        return Health(
            DEGRADED if is_serving else FAILED,
            f"version {target.version} was held by its gates: {clearance.why}",
            "To serve it anyway, let the adapter follow an alias, and run: tondo models promote "
            f"{name} --alias ALIAS --force --reason TEXT",
        )

    def _check_id(self, version: AdapterVersion, base: _Base) -> str:
        return f"{base.weights}{self._adapter_failures.get(version.digest, '')}"

    def _adapter_route(
        self, stored: StoredResource, base: _Base, state: AdapterState, health: Health
    ) -> tuple[HostedModel, Health]:
        resource, serving = stored.resource, state.serving
        policy = resource.spec["policy"] or base.spec.policy
        if base.health.phase == FAILED:
            health = base.health._replace(message=f"its base has failed: {base.health.message}")
        route = _route(resource.name, resource.spec["base"], policy, health)
        route = replace(
            route,
            project=resource.project,
            caller_features=resource.spec.get("caller_features", False),
        )
        if serving is None:
            return replace(route, problem=health.message, hint=health.hint), health
        try:
            manifest = self._manifest(serving.digest)
        except TondoError as error:
            health = Health(FAILED, error.what, error.hint)
            return replace(route, problem=error.what, hint=error.hint), health
        prompt = pinned_prompt(manifest.prompt, manifest.plan)
        route = replace(route, version=serving.version, adapter=serving.digest, prompt=prompt)
        return route, health

    def _read_manifest(self, digest: str) -> AdapterManifest:
        return read_adapter_manifest(self._platform.artifacts().path(digest))

    def _save(self, stored: StoredResource, health: Health, detail: Mapping[str, Any]) -> None:
        is_ready = health.phase in (READY, DEGRADED)
        condition = StatusCondition(
            "Ready", is_ready, health.phase, health.message, "", health.hint
        )
        condition = condition.with_transition_time(stored.status, self._clock.now())
        status = Status(stored.generation, health.phase, (condition,), detail)
        if status != stored.status:
            try:
                self._catalog.set_status(stored.resource.kind, stored.resource.name, status)
            except NotFound:  # it was deleted during this round
                return


@contextmanager
def _logged_errors(action: str) -> Iterator[None]:
    """Lets the round go on. The next one tries again."""
    try:
        yield
    except Exception:
        _log.exception("%s failed", action)


def _route(name: str, server: str, policy: str, health: Health) -> HostedModel:
    """Requests for a model that is starting wait for it; those for a failed one do not."""
    problem, hint = (health.message, health.hint) if health.phase == FAILED else ("", "")
    return HostedModel(name=name, server=server, policy=policy, problem=problem, hint=hint)


def _with_gateway(health: Health, route: HostedModel, gateway: GatewayFacts) -> Health:
    problem = gateway.problem(route) if health.phase == READY else None
    return health if problem is None else Health(DEGRADED, *problem)


def _kept_digests(state: AdapterState) -> tuple[str, ...]:
    """The previous version stays loaded, for requests under way and for a quick undo."""
    return (*(each.digest for each in (state.serving, state.previous) if each is not None),)


def _wanted_digests(adapter: StoredResource, gallery: Gallery) -> Collection[str]:
    """Includes a version that is being checked, so that two checks do not undo each other."""
    spec, digests = (
        AdapterSpec.model_validate(adapter.resource.spec),
        _kept_digests(adapter_state(adapter)),
    )
    try:
        return *digests, gallery.get(spec.family, spec.reference).digest
    except NotFound:
        return digests


def _share_adapters(routes: Sequence[HostedModel]) -> list[HostedModel]:
    """Gives each route the adapters of all routes on its server."""
    digests: dict[str, set[str]] = {route.server: set() for route in routes}
    for route in routes:
        digests[route.server].update(route.adapters)
    return [replace(route, adapters=(*sorted(digests[route.server]),)) for route in routes]
