"""Finds what keeps the gateway from offering a hosted model that is otherwise ready."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

import yaml

from tondo.app.errors import DamagedData
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.installation.services import GATEWAY, enabled_services
from tondo.features.values.yaml_text import read_yaml_text
from tondo.genai_gateway.guardrails.policy import DEFAULT_POLICY, NO_POLICY
from tondo.genai_gateway.hosting.routes import UNDEFINED_POLICY_HINT, HostedModel
from tondo.genai_gateway.prompts.store import PromptStore


@dataclass(frozen=True, slots=True)
class GatewayFacts:
    """Whether the gateway was started, and what its file defines, if that can be read."""

    is_enabled: bool
    routes: Mapping[str, object]
    policies: Collection[str] | None
    prompts: PromptStore

    def problem(self, model: HostedModel) -> tuple[str, str] | None:
        """Returns a problem with its hint, or None."""
        if not self.is_enabled:
            return "the gateway is not running", "Run: tondo llm start"
        # Such a route may well have the model as one of its targets.
        if model.name in self.routes and "cluster" not in str(self.routes[model.name]):
            return f"gateway.yaml has another model named {model.name}", "Rename one of them."
        if model.prompt is not None and self.prompts.has(model.name, model.project):
            return f"a stored prompt named {model.name} hides its template", "Rename the adapter."
        if model.policy and self.policies is not None and model.policy not in self.policies:
            return f"the guardrail policy {model.policy} is not defined", UNDEFINED_POLICY_HINT
        return None


def read_gateway_facts(platform: Platform) -> GatewayFacts:
    """Never raises for a damaged file, which the gateway's own commands report."""
    path, is_enabled = LlmHome.of(platform).config, True
    prompts = PromptStore(LlmHome.of(platform).prompts)
    with suppress(DamagedData):
        is_enabled = GATEWAY in enabled_services(platform.home)
    with suppress(OSError, yaml.YAMLError, AttributeError, TypeError, ValueError):
        return GatewayFacts(is_enabled, *_read_names(path, path.stat().st_mtime_ns), prompts)
    return GatewayFacts(is_enabled, {}, None, prompts)


@lru_cache(1)
def _read_names(path: Path, modified_at: int) -> tuple[dict[str, object], list[str]]:
    data = read_yaml_text(path.read_text())
    return dict(data.get("models") or {}), [
        DEFAULT_POLICY.name,
        NO_POLICY,
        *(data.get("policies") or ()),
    ]
