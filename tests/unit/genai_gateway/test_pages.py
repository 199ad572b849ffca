"""The examples of settings in the pages about the gateway are read as they stand."""

from __future__ import annotations

import re
from typing import Any

import yaml

from tests.support.paths import ROOT
from tondo.genai_gateway.config import read_config
from tondo.genai_gateway.guardrails.policy import DEFAULT_POLICY
from tondo.genai_gateway.money.price_data import PriceTable
from tondo.genai_gateway.prompts.template import read_template

DOCS = ROOT / "docs"
DEFAULTS = yaml.safe_load((ROOT / "configs" / "llm.yaml").read_text())


def blocks(page: str) -> list[Any]:
    """The YAML of a page."""
    text = (DOCS / page).read_text()
    return [yaml.safe_load(b) for b in re.findall(r"```yaml\n(.*?)```", text, re.DOTALL)]


def test_the_examples_are_valid() -> None:
    """Providers, models, policies with their steps, and a prompt that is filled from features."""
    config, clouds, prompt = blocks("reference/gateway.md")
    versions = {provider.auth: provider.api_version for provider in read_config(clouds).providers}
    assert versions == {"aws": "", "azure": "2024-10-21", "google": ""}
    default, policies = blocks("reference/guardrails.md")
    assert read_config(default).policies["default"] == DEFAULT_POLICY
    assert read_config({**config, "policies": policies["policies"], "replicas": 3}).replicas == 3
    read = read_config({**config, **policies})
    assert read.routes["assistant"].policy == "standard"
    kinds = [step.kind for step in read.policies["standard"].steps]
    assert kinds == ["secrets", "pii", "injection", "phrases", "topics"]
    assert read_template("late", 1, prompt).features == {"orders": "buying:orders_30d"}


def test_the_guides_providers_fit_the_default_configuration() -> None:
    """Their models have public prices, which the default budget requires."""
    (additions,) = blocks("guides/gateway.md")
    config = read_config(DEFAULTS | {name: DEFAULTS[name] | additions[name] for name in additions})
    prices = PriceTable(config.prices, {each.name: each.base_url for each in config.providers})
    targets = config.routes["assistant"].targets
    assert all(prices.price(target.provider, target.model) for target in targets)


def test_the_guides_policy_is_the_default_with_one_more_step() -> None:
    """The new step only counts its findings."""
    (edited,) = blocks("guides/guardrails.md")
    *steps, new_step = read_config(DEFAULTS | edited).policies["standard"].steps
    assert tuple(steps) == read_config(DEFAULTS).policies["standard"].steps
    assert (new_step.kind, new_step.action) == ("phrases", "flag")
