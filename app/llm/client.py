"""The Python API for the GenAI Gateway."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.app.client.calls import OperationClient
from tondo.app.client.display import Listing, as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.errors import BadInput, NotFound
from tondo.app.terminal.progress import progress
from tondo.features.durations import as_duration, is_duration

if TYPE_CHECKING:
    from tondo.app.catalog.results import ResourceDocument
    from tondo.app.deployments.results import UndoneRollout
    from tondo.app.llm import operations
    from tondo.app.llm.results.gateway import ListedLlmKey, LlmAccount, LlmCost, LlmModel
    from tondo.app.llm.results.prompts import ListedPrompt, PromotedPrompt, PromptVersion
    from tondo.app.projects import operations as project_operations
    from tondo.app.resources import operations as resource_operations
else:
    operations = lazy_operations("tondo.app.llm.operations")
    project_operations = lazy_operations("tondo.app.projects.operations")
    resource_operations = lazy_operations("tondo.app.resources.operations")


class LlmMethods(OperationClient):
    """GenAI Gateway methods shared by ``Store`` and ``Remote``."""

    def llm_models(self) -> Listing[LlmModel]:
        """Lists the gateway's models with their targets and policies."""
        return Listing(self._run_operation(operations.list_models))

    def serve_llm(
        self, model: str | Path, name: str = "", *, wait: bool = True, **fields: Any
    ) -> ResourceDocument:
        """Runs an open model as a route of the gateway, by applying a ``LanguageModel``.

        Unlike ``tondo llm serve``, this does not start the gateway. Run ``tondo llm start`` once.

        Args:
            model: ``OWNER/NAME[:FILE][@REVISION]`` on Hugging Face, a folder, or a GGUF file.
            name: The route's name. The default is the last part of ``model``, in lower case.
            wait: Wait until it answers, and raise Unavailable if it fails to start.
            **fields: Other fields of the resource, such as ``min_replicas`` and ``gpus``.
        """
        from tondo.app.llm.service.hosting import serving

        source = serving.model_source(model)
        name = name or serving.default_name(source)

        def fetch() -> ResourceDocument:
            return self._run_operation(resource_operations.show, kind="LanguageModel", name=name)

        try:
            current = fetch()
        except NotFound:
            current = None
        document = serving.build_document(name, {"model": source, **fields}, current)
        self._run_operation(project_operations.apply, wanted={"resources": [document]})
        return as_result(self._wait_for_llm(name) if wait else fetch())

    def _wait_for_llm(self, name: str) -> ResourceDocument:
        from tondo.app.llm.service.hosting.serving import wait_until_started

        fetch = partial(
            self._run_operation, resource_operations.show, kind="LanguageModel", name=name
        )
        with progress(name, in_logs=True) as report:
            return wait_until_started(fetch, report)

    def llm_spend(self, unlimited: bool = False) -> Listing[LlmAccount]:
        """Lists each account's spending and limit.

        Args:
            unlimited: Also include accounts that have no limit.
        """
        return Listing(self._run_operation(operations.spend, unlimited=unlimited))

    def llm_costs(self, by: str = "project,model", days: int = 30) -> Listing[LlmCost]:
        """Returns request counts, token counts and costs in USD.

        Args:
            by: Comma-separated dimensions to group by: day, project, key, user, model or
                served (the provider's model).
            days: The number of days to cover, including today.
        """
        if is_duration(as_duration(days)):
            raise BadInput("days= must be a number, not a duration", "For example, pass days=30.")
        return Listing(self._run_operation(operations.costs, by=by, days=days))

    def llm_keys(self) -> Listing[ListedLlmKey]:
        """Lists the gateway's API keys, without their secrets."""
        return Listing(self._run_operation(operations.list_llm_keys))

    def create_llm_key(self, name: str, **limits: Any) -> str:
        """Creates a gateway API key and returns its secret, which cannot be retrieved later.

        Args:
            name: A unique name for the key.
            **limits: Any of ``project``, ``user``, ``models``, ``scopes``, ``usd_per_month``,
                ``requests_per_minute``, ``tokens_per_minute`` and ``days`` (until it expires).
                Without a ``project``, the key reaches only what is open to all projects.
        """
        return self._run_operation(operations.create_llm_key, request={"name": name, **limits})[
            "key"
        ]

    def revoke_llm_key(self, name: str) -> None:
        """Revokes a gateway API key. The gateway rejects the key within a second."""
        self._run_operation(operations.revoke_llm_key, key=name)

    def prompts(self) -> Listing[ListedPrompt]:
        """Lists stored prompts, each with its latest version and evaluation score."""
        return Listing(self._run_operation(operations.list_prompts))

    def prompt(self, reference: str) -> PromptVersion:
        """Returns a prompt version, given as ``NAME``, ``NAME@VERSION`` or ``NAME@LABEL``."""
        return as_result(self._run_operation(operations.show_prompt, prompt=reference))

    def promote_prompt(
        self, reference: str, label: str = "production", *, force: bool = False, reason: str = ""
    ) -> PromotedPrompt:
        """Assigns a label to a prompt version, after checking it against the one that has it.

        Args:
            reference: The version, as ``NAME@VERSION``.
            label: The label. Requests that specify no version use ``production``.
            force: Promote it even if it breaks callers or scores worse. Needs a ``reason``.
            reason: The reason, for the audit log.
        """
        request = {"label": label, "force": force, "reason": reason}
        return as_result(
            self._run_operation(operations.promote_prompt, prompt=reference, request=request)
        )

    def undo_prompt(
        self,
        name: str,
        label: str = "production",
        *,
        from_version: int | None = None,
        to_version: int | None = None,
        reason: str = "",
    ) -> UndoneRollout:
        """Returns a prompt's label to its previous version. Repeating this changes nothing.

        Args:
            name: ``NAME`` or ``PROJECT/NAME``.
            label: The label.
            from_version: The version to undo. It is an error if a newer one has taken over.
            to_version: The earlier version to return to.
            reason: The reason, for the audit log.
        """
        request = {"label": label, "from": from_version, "to": to_version, "reason": reason}
        return as_result(self._run_operation(operations.undo_prompt, prompt=name, request=request))

    def add_prompt(
        self, name: str, content: Mapping[str, Any], *, force: bool = False, reason: str = ""
    ) -> str:
        """Stores a new prompt version if the content changed, and returns ``NAME@VERSION``.

        Only the first version gets callers without being promoted.

        Args:
            name: ``NAME`` or ``PROJECT/NAME``.
            content: The ``model`` and ``messages``, plus optional ``variables``, ``settings``,
                ``features`` and ``caller_features``.
            force: Store it even if it breaks the callers of a shared prompt or an adapter with
                its name. Needs a ``reason``.
            reason: The reason, for the audit log.
        """
        return self._run_operation(
            operations.add_prompt, prompt=name, request=content, force=force, reason=reason
        )["stored"]
