"""Expands ``"prompt": {"id", "version", "variables"}`` references in chat requests.

OpenAI's Responses API has the same field, so its clients work unchanged.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Container, Mapping
from dataclasses import dataclass, replace
from dataclasses import fields as fields_of
from typing import Any
from urllib.parse import quote

import orjson

from tondo.genai_gateway.conversation import (
    EMPTY_MAPPING,
    OPENAI_CHAT,
    OPENAI_RESPONSES,
    ChatRequest,
    Json,
)
from tondo.genai_gateway.errors import BadRequest, Forbidden, NotFound, Unavailable, UpstreamFailed
from tondo.genai_gateway.exchange import RequestCompleter
from tondo.genai_gateway.keys import CALLER_HEADER, Caller
from tondo.genai_gateway.prompts.readers import ServiceReaders
from tondo.genai_gateway.prompts.store import PromptStore
from tondo.genai_gateway.prompts.template import FeatureLookup, PromptTemplate
from tondo.genai_gateway.reading import FieldReader
from tondo.genai_gateway.surfaces.chat import ChatSurface
from tondo.genai_gateway.surfaces.surface import Surface
from tondo.genai_gateway.upstreams.connection import HttpUpstream
from tondo.genai_gateway.upstreams.credentials import Secret

_TIMEOUT_S = 5.0
_EMPTY_REQUEST = ChatRequest("", "", ())
_DUMMY_INPUTS = {OPENAI_RESPONSES: ("input", ".")}
_DUMMY_MESSAGE = ("messages", [{"role": "user", "content": "."}])


class FeatureServiceClient:
    """A client for the prediction service's ``POST /v1/features/{service}`` endpoint."""

    def __init__(self, upstream: HttpUpstream, base_url: str, secret: Secret) -> None:
        self._upstream = upstream
        self._base_url = base_url
        self._headers = {
            "authorization": f"Bearer {secret.value}",
            "content-type": "application/json",
        }

    async def values(
        self,
        service: str,
        entities: Mapping[str, Any],
        request: Mapping[str, Any],
        *,
        reader: str,
        required: Collection[str] = (),
    ) -> Mapping[str, Any]:
        """Fetches feature values, keyed by ``view__feature``. Missing values are None.

        The read is audited under the name ``reader``, which is percent-encoded.

        Raises BadRequest for invalid keys, and Unavailable if the service does not respond, or
        lacks one of the ``required`` features or has only a substitute for it.
        """
        url = f"{self._base_url}/v1/features/{quote(service, safe='')}"
        body = orjson.dumps({"entities": dict(entities), "request": dict(request)})
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                status, data = await self._post(url, body, reader)
        except (UpstreamFailed, TimeoutError, orjson.JSONDecodeError) as error:
            raise _unavailable_error(service, type(error).__name__) from None
        if status == 400:
            raise BadRequest(
                f"feature service {service.partition('@')[0]} rejected the request: "
                f"{data.get('detail', '')}",
                "Pass the service's entity keys and request fields in prompt.variables.",
                "prompt.variables",
            )
        if status != 200:
            raise _unavailable_error(service, f"status {status}")
        try:
            values: Mapping[str, Any] = data["rows"][0]["values"]
            for name in required:
                if name not in values:
                    raise _unavailable_error(service, f"it no longer has {name}")
                problem = data["degradation"]["features"].get(name)
                if problem not in (None, "stale", "ambiguous", "skewed"):
                    raise _unavailable_error(service, f"{name} cannot be read")
        except KeyError, IndexError, TypeError:
            raise _unavailable_error(service, "unexpected response") from None
        return values

    async def _post(self, url: str, body: bytes, reader: str) -> tuple[int, Any]:
        response = await self._upstream.post(url, {**self._headers, CALLER_HEADER: reader}, body)
        try:
            return response.status, orjson.loads(await response.read())
        finally:
            response.close()


def _unavailable_error(service: str, reason: str) -> Unavailable:
    return Unavailable(
        f"feature service {service} is unavailable ({reason})",
        "Retry. A new or changed view needs `tondo features materialize` first.",
    )


def closed_service_error(prompt: str, service: str, project: str) -> Forbidden:
    """Builds the error for a service that is closed to a project, or that does not exist."""
    reader = f"project {project}" if project else "a key without a project"
    return Forbidden(
        f"prompt {prompt} needs feature service {service.partition('@')[0]}, "
        f"which {reader} may not read",
        "Check the name. To be used outside its project, the service and its views must be listed "
        "under `shared` in project.yaml.",
    )


def closed_model_error(prompt: str, model: str, project: str) -> Forbidden:
    """Builds the error for a prompt whose model is closed to the prompt's project."""
    return Forbidden(
        f"prompt {prompt} needs model {model}, which project {project} may not use",
        "Choose another model, or ask an operator to add the project to the model's `projects` in "
        "gateway.yaml.",
    )


@dataclass(frozen=True, slots=True)
class PromptCall:
    """A request expanded from a stored prompt, with the prompt's name and version.

    ``complete`` returns the request with features filled in. It is None if no lookup is needed.
    ``project`` is the prompt's project, if it has one.
    """

    request: ChatRequest
    prompt: str
    complete: RequestCompleter | None = None
    project: str = ""


class StoredPrompts:
    """Renders stored prompts with variables, features and defaults.

    ``trained_prompt`` finds the template of a fine-tuned model, by its name and caller's project.
    ``readers`` returns who may currently read each feature service.
    """

    def __init__(
        self,
        store: PromptStore,
        features: FeatureServiceClient | None = None,
        trained_prompt: Callable[[str, str | None], PromptTemplate | None] = lambda *_: None,
        readers: Callable[[], ServiceReaders] = ServiceReaders,
    ) -> None:
        self._readers = readers
        self._store = store
        self._trained_prompt = trained_prompt
        self._features = features

    def read(self, surface: Surface, body: Json, caller: Caller, reader: str) -> PromptCall:
        """Parses a request that references a stored prompt, without fetching features.

        Request settings override the prompt's settings. Raises BadRequest for invalid input, or
        NotFound for an unknown prompt. The returned ``complete`` callback reads features in the
        name of ``reader``, and can raise Forbidden or Unavailable.
        """
        prompt_fields = FieldReader(body["prompt"], "prompt")
        project = caller.acts_for
        template = self._find(prompt_fields.text("id"), _parse_version(prompt_fields), project)
        variables = prompt_fields.mapping("variables", {})
        prompt_fields.done()
        values, lookup = _template_values(template, variables), template.lookup
        missing_features = {n: ref for n, ref in template.features.items() if values.get(n) is None}
        template.check_supplied(values)

        def render_request(
            features: Mapping[str, Any], deferred: Container[str] = ()
        ) -> ChatRequest:
            stored_request = ChatSurface().read(template.fill({**values, **features}, deferred))
            return _merge_requests(stored_request, _parse_overrides(surface, body, stored_request))

        if lookup is None or not missing_features:
            return PromptCall(render_request({}), template.label, project=template.project)

        async def complete_request() -> ChatRequest:
            columns = {name: ref.replace(":", "__") for name, ref in missing_features.items()}
            required = columns.values() if template.needs_current_features else ()
            acts_for = template.project or project
            service = self._readers().readable_name(lookup.service, acts_for)
            if service is None:
                raise closed_service_error(template.name, lookup.service, acts_for or "")
            row = await self._fetch_features(
                replace(lookup, service=service), variables, required, reader
            )
            features = {name: row.get(column) for name, column in columns.items()}
            return render_request(
                {name: value for name, value in features.items() if value is not None}
            )

        partial_request = render_request({}, deferred=missing_features)
        return PromptCall(partial_request, template.label, complete_request, template.project)

    def _find(self, name: str, version: int | str, project: str | None) -> PromptTemplate:
        # A new adapter must not take over the callers of a stored prompt.
        template = self._trained_prompt(name, project)
        if template is None or self._store.has(name, project):
            return self._store.get(name, version, project)
        if version not in (0, template.version):
            raise NotFound(
                f"{name} serves only version {template.version} now, not {version}",
                "Ask for that version, or for none. A batch has to start again.",
            )
        return template

    async def _fetch_features(
        self,
        lookup: FeatureLookup,
        variables: Mapping[str, Any],
        required: Collection[str],
        reader: str,
    ) -> Mapping[str, Any]:
        if self._features is None:
            raise BadRequest(
                "the gateway has no feature store configured",
                "Set features in gateway.yaml.",
                "prompt",
            )
        entities = {name: variables[name] for name in lookup.entities if name in variables}
        request = {name: variables[name] for name in lookup.request if name in variables}
        return await self._features.values(
            lookup.service, entities, request, reader=reader, required=required
        )


def _template_values(template: PromptTemplate, variables: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the prompt's variable values, omitting those used only as feature lookup keys."""
    keys = {*template.input_names} - {variable.name for variable in template.variables}
    return {name: value for name, value in variables.items() if name not in keys}


def _parse_version(prompt_fields: FieldReader) -> int | str:
    """Parses the requested version number or label. Returns 0 if none was given."""
    version = prompt_fields.any("version")
    if version is None:
        return 0
    if isinstance(version, str) and version and not version.isdecimal():
        return version
    if not str(version).isdecimal() or not int(version):
        raise prompt_fields.invalid_value_error("version", "a version number or a label", version)
    return int(version)


def _parse_overrides(surface: Surface, body: Json, stored_request: ChatRequest) -> ChatRequest:
    """Parses a request without its ``prompt`` field. Messages and model are optional."""
    input_field, dummy_input = _DUMMY_INPUTS.get(surface.schema, _DUMMY_MESSAGE)
    has_input = bool(body.get(input_field))
    overrides = {"model": stored_request.model, **body}
    del overrides["prompt"]
    request = surface.read(overrides if has_input else {**overrides, input_field: dummy_input})
    return request if has_input else replace(request, messages=request.messages[:-1])


def _merge_requests(stored_request: ChatRequest, request: ChatRequest) -> ChatRequest:
    """Merges a request's settings and messages into the stored prompt."""
    if stored_request.extra and request.schema != OPENAI_CHAT:
        extra_names = ", ".join(stored_request.extra)
        raise BadRequest(
            f"the prompt sets {extra_names}, which only chat completions support",
            "Use the Chat Completions API for this prompt.",
            "prompt",
        )
    names = [field.name for field in fields_of(ChatRequest) if field.name != "messages"]
    settings = {
        n: getattr(request, n) for n in names if getattr(request, n) != getattr(_EMPTY_REQUEST, n)
    }
    # Extra fields are merged one by one.
    settings["extra"] = {**stored_request.extra, **request.extra}
    settings["metadata"] = {**stored_request.metadata, **request.metadata}
    # Drop the raw body, because it does not include the stored prompt's content.
    settings["document"] = EMPTY_MAPPING
    return replace(
        stored_request, **settings, messages=(*stored_request.messages, *request.messages)
    )
