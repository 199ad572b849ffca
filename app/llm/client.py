"""The Python API for the GenAI Gateway."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from tondo.app.client.calls import Calls
from tondo.app.client.display import Listing, as_result
from tondo.app.errors import BadInput
from tondo.features.durations import as_duration, is_duration
from tondo.features.system.lazy import lazy_module

if TYPE_CHECKING:
    from tondo.app.llm import operations
    from tondo.app.llm.results.gateway import ListedLlmKey, LlmAccount, LlmCost, LlmModel
    from tondo.app.llm.results.prompts import ListedPrompt, PromptVersion
else:
    operations = lazy_module("tondo.app.llm.operations")


class LlmMethods(Calls):
    """The methods of ``Store`` and ``Remote`` for the GenAI Gateway."""

    def llm_models(self) -> Listing[LlmModel]:
        """The gateway's models with their targets and policies."""
        return Listing(self._do(operations.list_models))

    def llm_spend(self, unlimited: bool = False) -> Listing[LlmAccount]:
        """What each account with a limit has spent, or also ``unlimited`` ones."""
        return Listing(self._do(operations.spend, unlimited=unlimited))

    def llm_costs(self, by: str = "project,model", days: int = 30) -> Listing[LlmCost]:
        """Requests, tokens and cost of the last ``days``, by some of these, separated by commas.

        They are day, project, key, user, model, and served, which is the provider's model.
        """
        if is_duration(as_duration(days)):
            raise BadInput("days= takes a number, not a duration", "Write, for example, days=30.")
        return Listing(self._do(operations.costs, by=by, days=days))

    def llm_keys(self) -> Listing[ListedLlmKey]:
        """The gateway's keys, without their texts."""
        return Listing(self._do(operations.list_llm_keys))

    def create_llm_key(self, name: str, **limits: Any) -> str:
        """Makes a key for the gateway, with ``limits`` such as ``usd_per_month=10``."""
        return self._do(operations.create_llm_key, request={"name": name, **limits})["key"]

    def revoke_llm_key(self, name: str) -> None:
        """Revokes a key of the gateway, which takes effect within a second."""
        self._do(operations.revoke_llm_key, key=name)

    def prompts(self) -> Listing[ListedPrompt]:
        """The stored prompts with their newest version and its last score."""
        return Listing(self._do(operations.list_prompts))

    def prompt(self, reference: str) -> PromptVersion:
        """A version of a prompt, named ``NAME`` or ``NAME@VERSION``."""
        return as_result(self._do(operations.show_prompt, prompt=reference))

    def promote_prompt(self, reference: str, label: str = "production") -> None:
        """Gives a label to the version ``NAME@VERSION``; the one in production answers requests."""
        self._do(operations.promote_prompt, prompt=reference, request={"label": label})

    def add_prompt(self, name: str, content: Mapping[str, Any]) -> str:
        """Stores a prompt as a new version, unless its content is unchanged; returns its name."""
        return self._do(operations.add_prompt, prompt=name, request=content)["stored"]
