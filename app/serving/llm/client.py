"""The Python API for the GenAI Gateway."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.app.client.calls import Client
from tondo.app.client.display import as_result
from tondo.app.errors import NotFound
from tondo.app.terminal.progress import progress

if TYPE_CHECKING:
    from tondo.app.catalog.results import ResourceDocument


class LlmMethods(Client):
    """GenAI Gateway methods of ``Store``."""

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
        from tondo.app.serving.llm.service.hosting import serving

        source = serving.model_source(model)
        name = name or serving.default_name(source)
        fetch = partial(self.resource, "LanguageModel", name)
        try:
            current = fetch()
        except NotFound:
            current = None
        document = serving.build_document(name, {"model": source, **fields}, current)
        self._apply({"resources": [document]})
        return as_result(self._wait_for_llm(name)) if wait else fetch()

    def _wait_for_llm(self, name: str) -> ResourceDocument:
        from tondo.app.serving.llm.service.hosting.serving import wait_until_started

        fetch = partial(self.resource, "LanguageModel", name)
        with progress(name, in_logs=True) as report:
            return wait_until_started(fetch, report)
