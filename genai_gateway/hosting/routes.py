"""Adds the hosted models to the gateway's routes, from a file that the control plane writes."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

import orjson

from tondo.genai_gateway.config import GatewayConfig
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.prompts.files import write_atomically
from tondo.genai_gateway.prompts.template import PromptTemplate, read_template
from tondo.genai_gateway.upstreams.routing import Route, Target

UNDEFINED_POLICY_HINT = "Add it to gateway.yaml, and run: tondo llm start"
_FORMAT = 1
_REFRESH_INTERVAL_S = 0.02
_DEFAULT_POLICY = "standard"
_LACKS = frozenset({"audios", "documents", "images"})
_log = logging.getLogger("tondo.gateway")


@dataclass(frozen=True, slots=True, kw_only=True)
class HostedModel:
    """A base model, or the current version of an adapter for one.

    Attributes:
        server: The name of the base model.
        adapter: The package digest of the version, or "" for a base model.
        adapters: The digests of all versions that the server should have loaded.
        project: The only project whose keys may use it, or "" for all.
        policy: Its guardrails, or "" for ``standard`` if there is such a policy.
        prompt: The template that the version was trained with.
        caller_features: Whether a request may supply the features of that template.
        problem: Why it cannot answer now, if it cannot.
    """

    name: str
    server: str
    version: int = 0
    adapter: str = ""
    adapters: tuple[str, ...] = ()
    project: str = ""
    policy: str = ""
    prompt: Json | None = None
    caller_features: bool = True
    problem: str = ""
    hint: str = ""

    @property
    def target(self) -> str:
        """Its name in the audit log, which includes the version."""
        return f"{self.name}:{self.version}" if self.version else self.name


def write_hosted_models(path: Path, models: Iterable[HostedModel]) -> bool:
    """Replaces the file, unless it already has these models. Returns whether it did."""
    content = orjson.dumps({"format": _FORMAT, "models": [*map(asdict, models)]})
    if has_changed := not path.exists() or path.read_bytes() != content:
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(path, content, mode=0o600, sync=True)
    return has_changed


def read_hosted_models(path: Path) -> list[HostedModel]:
    """Returns the models in the file."""
    models: list[dict[str, Any]] = orjson.loads(path.read_bytes())["models"]
    return [HostedModel(**each | {"adapters": tuple(each["adapters"])}) for each in models]


class RouteTable(Mapping[str, Route]):
    """The configured routes and the hosted models, which change only in ``refresh``.

    A configured route takes precedence over a hosted model with the same name.
    """

    def __init__(self, config: GatewayConfig, path: Path | None = None) -> None:
        self._config, self._path = config, path
        self._routes = dict(config.routes)
        self._prompts: dict[str, tuple[str, PromptTemplate]] = {}
        self._models: dict[str, HostedModel] = {}
        self._checked_at, self._signature = 0.0, (0, 0)
        self.refresh()

    def __getitem__(self, name: str) -> Route:
        return self._routes[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._routes)

    def __len__(self) -> int:
        return len(self._routes)

    def refresh(self) -> None:
        """Reads the file again if it has changed."""
        if self._path is None or (now := time.monotonic()) < self._checked_at + _REFRESH_INTERVAL_S:
            return
        self._checked_at = now
        try:
            status = self._path.stat()
            if (signature := (status.st_ino, status.st_mtime_ns)) != self._signature:
                self._signature = signature
                self._update(read_hosted_models(self._path))
        except FileNotFoundError:
            pass
        except (OSError, ValueError, LookupError, TypeError) as error:
            _log.error("%s cannot be read, so the routes stay as they are: %s", self._path, error)

    def hosted_model(self, target: str) -> HostedModel | None:
        """Looks up a name, or the ``target`` of a version that requests may still be using."""
        return self._models.get(target) if target.partition(":")[0] in self._models else None

    def prompt(self, name: str, project: str | None) -> PromptTemplate | None:
        """Returns the template of an adapter, if it is in ``project`` or that is None."""
        owner, template = self._prompts.get(name, ("", None))
        return template if project in (None, owner) else None

    def _update(self, models: Iterable[HostedModel]) -> None:
        models = [*map(self._with_policy_problem, models)]
        # Requests that are under way may still be using an earlier version.
        self._models = {target: model for target, model in self._models.items() if ":" in target}
        self._models |= {key: model for model in models for key in (model.name, model.target)}
        self._routes = {name: self._with_versions(r) for name, r in self._config.routes.items()}
        self._prompts = {}
        for model in models:
            target = Target(self._config.hosting_provider, model.target, lacks=_LACKS)
            route = Route(model.name, (target,), policy=self._policy(model), project=model.project)
            route = self._routes.setdefault(model.name, route)
            if model.prompt is not None and target.name in (each.name for each in route.targets):
                data = {**model.prompt, "model": model.name}
                template = read_template(model.name, model.version, data)
                template = replace(
                    template, needs_current_features=True, caller_features=model.caller_features
                )
                self._prompts[model.name] = model.project, template

    def _policy(self, model: HostedModel) -> str:
        policy = model.policy or _DEFAULT_POLICY
        return policy if policy in self._config.policies else ""

    def _with_policy_problem(self, model: HostedModel) -> HostedModel:
        if not model.policy or model.policy in self._config.policies:
            return model
        problem = f"the guardrail policy {model.policy} is not defined"
        return replace(model, problem=problem, hint=UNDEFINED_POLICY_HINT)

    def _with_versions(self, route: Route) -> Route:
        """Makes a configured route name the current versions, which its template belongs to.

        Without guardrails of its own, it gets those of its first hosted target.
        """

        def resolve(target: Target) -> Target:
            model = self._models.get(target.model)
            if target.provider != self._config.hosting_provider or model is None:
                return target
            return replace(target, model=model.target, lacks=target.lacks | _LACKS)

        hosted = (t.model for t in route.targets if t.provider == self._config.hosting_provider)
        policies = (self._policy(self._models[name]) for name in hosted if name in self._models)
        policy = route.policy or next(policies, "")
        return replace(route, targets=(*map(resolve, route.targets),), policy=policy)
