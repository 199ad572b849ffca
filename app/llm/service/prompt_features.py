"""Notices when a fine-tuned model's prompt would get other features than it was trained on."""

from __future__ import annotations

from typing import Any, NamedTuple

from tondo.app.catalog.resources import DEFINITIONS
from tondo.app.catalog.store import Catalog
from tondo.app.errors import TondoError
from tondo.app.installation.compose import Platform
from tondo.features.definitions.library import resolve
from tondo.features.definitions.output_changes import changed_outputs
from tondo.features.definitions.plan import ServicePlan
from tondo.training.language.package import AdapterManifest, feature_lookup


class CurrentPrompt(NamedTuple):
    """A template that accepts the inputs of today's service, and how it differs from training."""

    template: dict[str, Any]
    problem: str = ""


class PromptFeatureCheck:
    """Compares prompts with the applied definitions, again only when those have changed."""

    def __init__(self, platform: Platform, catalog: Catalog) -> None:
        self._platform, self._catalog = platform, catalog
        self._position, self._definitions = -1, list[tuple[str, int]]()
        self._results: dict[AdapterManifest, CurrentPrompt] = {}

    def __call__(self, manifest: AdapterManifest) -> CurrentPrompt:
        """Returns a version's prompt as it has to be served now."""
        if (position := self._catalog.position()) != self._position:
            definitions = [
                (s.resource.address, s.version) for s in self._catalog.list(*DEFINITIONS)
            ]
            if definitions != self._definitions:
                self._results = {}
            self._position, self._definitions = position, definitions
        if manifest not in self._results:
            self._results[manifest] = self._compare(manifest)
        return self._results[manifest]

    def _compare(self, manifest: AdapterManifest) -> CurrentPrompt:
        prompt, trained = manifest.prompt, manifest.plan
        used = {variable.get("feature") for variable in prompt["variables"].values()}
        outputs = [output for output in trained.outputs if output.ref in used]
        if not outputs:
            return CurrentPrompt(prompt)
        try:
            current = resolve(self._platform.library(), trained.name)
        except TondoError:
            return CurrentPrompt(prompt, f"whose feature service {trained.name} no longer exists")
        prompt = prompt | {"features": feature_lookup(current)}
        changed = changed_outputs(current, trained)
        if features := ", ".join(output.ref for output in outputs if output.column in changed):
            return CurrentPrompt(prompt, f"which was trained on other definitions of {features}")
        if inputs := ", ".join(sorted(_required_inputs(current) - _required_inputs(trained))):
            return CurrentPrompt(prompt, f"whose callers must now also send {inputs}")
        return CurrentPrompt(prompt)


def _required_inputs(plan: ServicePlan) -> set[str]:
    return {*plan.key_columns, *plan.request_columns}
