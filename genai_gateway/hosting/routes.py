"""Adds the hosted models to the gateway's routes, from a file that the control plane writes."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import orjson

from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.guardrails.policy import DEFAULT_POLICY, NO_POLICY
from tondo.genai_gateway.prompts.files import write_atomically
from tondo.genai_gateway.prompts.template import PromptTemplate, read_template
from tondo.genai_gateway.upstreams.routing import Route, Target

if TYPE_CHECKING:  # the control loop also runs without the extra `llm`
    from tondo.genai_gateway.config import GatewayConfig

UNDEFINED_POLICY_HINT = "Add it to gateway.yaml, and run: tondo llm start"
_FORMAT = 1
_REFRESH_INTERVAL_S = 0.02
_HOSTED_POLICY = "standard"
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
        policy: Its guardrails, or "" for ``standard``, or ``default`` if that is not defined.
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
    caller_features: bool = False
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
    return [replace(HostedModel(**each), adapters=tuple(each["adapters"])) for each in models]


class RouteTable(Mapping[str, Route]):
    """The configured routes and the hosted models, which change only in ``refresh``.

    A configured route takes precedence over a hosted model with the same name. Each route has its
    effective ``projects`` and ``policy``, which is "" only if it has no guardrails.
    """

    def __init__(self, config: GatewayConfig, path: Path | None = None) -> None:
        self._config, self._path = config, path
        self._routes: dict[str, Route] = {}
        self._prompts: dict[str, PromptTemplate] = {}
        self._models: dict[str, HostedModel] = {}
        self._checked_at, self._signature = 0.0, (0, 0)
        self._update(())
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
        template = self._prompts.get(name)
        return template if template and project in (None, template.project) else None

    def _update(self, models: Iterable[HostedModel]) -> None:
        models = [*map(self._with_policy_problem, models)]
        # Requests that are under way may still be using an earlier version.
        self._models = {target: model for target, model in self._models.items() if ":" in target}
        self._models |= {key: model for model in models for key in (model.name, model.target)}
        self._routes = {name: self._complete(r) for name, r in self._config.routes.items()}
        self._prompts = {}
        for model in models:
            target = Target(self._config.hosting_provider, model.target, lacks=_LACKS)
            route = self._routes.setdefault(
                model.name, self._complete(Route(model.name, (target,)))
            )
            if model.prompt is not None and target.name in (each.name for each in route.targets):
                data = {**model.prompt, "model": model.name}
                template = read_template(model.name, model.version, data)
                self._prompts[model.name] = replace(
                    template,
                    project=model.project,
                    needs_current_features=True,
                    caller_features=model.caller_features,
                )

    def _with_policy_problem(self, model: HostedModel) -> HostedModel:
        if model.policy in ("", NO_POLICY, *self._config.policies):
            return model
        problem = f"the guardrail policy {model.policy} is not defined"
        return replace(model, problem=problem, hint=UNDEFINED_POLICY_HINT)

    def _complete(self, route: Route) -> Route:
        """Fills in what a route leaves to its targets.

        It names their current versions, which its template belongs to.
        """

        def resolve(target: Target) -> Target:
            model = self._models.get(target.model)
            if target.provider != self._config.hosting_provider or model is None:
                return target
            return replace(target, model=model.target, lacks=target.lacks | _LACKS)

        policy = route.policy or self._inherited_policy(route)
        return replace(
            route,
            targets=(*map(resolve, route.targets),),
            policy=policy if policy in self._config.policies else "",
            projects=self._inherited_projects(route) if route.projects is None else route.projects,
        )

    def _hosted_targets(self, route: Route) -> list[HostedModel]:
        """Returns the current version of each hosted target, even if the route names another."""
        hosted = (t.model for t in route.targets if t.provider == self._config.hosting_provider)
        models = (self._models.get(name.partition(":")[0]) for name in hosted)
        return [model for model in models if model is not None]

    def _inherited_projects(self, route: Route) -> frozenset[str] | None:
        """Any target may answer, so a project must be allowed to use all of them."""
        owners = {model.project for model in self._hosted_targets(route) if model.project}
        return frozenset(owners if len(owners) == 1 else ()) if owners else None

    def _inherited_policy(self, route: Route) -> str:
        """Returns the policy of the first hosted target that has one, or else the default."""
        names = [model.policy or _HOSTED_POLICY for model in self._hosted_targets(route)]
        if policy := next((name for name in names if name in self._config.policies), ""):
            return policy
        if names.count(NO_POLICY) == len(route.targets):
            return NO_POLICY
        # The built-in embedding model runs in this process, so its texts go nowhere.
        local = {
            provider.name for provider in self._config.providers if provider.schema == "minilm"
        }
        is_local = all(target.provider in local for target in route.targets)
        return NO_POLICY if is_local else DEFAULT_POLICY.name
