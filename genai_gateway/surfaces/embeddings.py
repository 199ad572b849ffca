"""Implements the OpenAI-compatible Embeddings API."""

from __future__ import annotations

import base64
import struct
from typing import Any

from tondo.genai_gateway.conversation import EmbeddingAnswer, EmbeddingRequest, Json
from tondo.genai_gateway.errors import BadRequest
from tondo.genai_gateway.reading import FieldReader

_MAX_INPUTS = 2048


def parse_embedding_request(body: Json) -> EmbeddingRequest:
    """Parses a ``POST /v1/embeddings`` request. Raises BadRequest."""
    fields = FieldReader(body)
    encoding = fields.text("encoding_format", "float")
    if encoding not in ("float", "base64"):
        raise fields.invalid_value_error("encoding_format", "float or base64", encoding)
    return EmbeddingRequest(
        model=fields.text("model"),
        inputs=_parse_inputs(fields),
        dimensions=fields.integer("dimensions", least=1),
        base64=encoding == "base64",
        user=fields.text("user", ""),
        extra=fields.unread_fields(),
    )


def format_embedding_response(response: EmbeddingAnswer, request: EmbeddingRequest) -> Json:
    """Builds the response body in the requested encoding."""
    rows = [
        {"object": "embedding", "index": n, "embedding": _encode_vector(vector, request.base64)}
        for n, vector in enumerate(response.vectors)
    ]
    usage = {"prompt_tokens": response.usage.input, "total_tokens": response.usage.input}
    return {"object": "list", "data": rows, "model": response.model, "usage": usage}


def _parse_inputs(fields: FieldReader) -> tuple[str | list[int], ...]:
    inputs = fields.any("input")
    if inputs is None:
        raise fields.missing("input")
    if isinstance(inputs, str):
        return (inputs,)
    if not isinstance(inputs, list) or not inputs:
        raise fields.invalid_value_error("input", "a string or a non-empty list", inputs)
    if len(inputs) > _MAX_INPUTS:
        raise BadRequest(
            f"too many inputs: got {len(inputs):,}, the limit is {_MAX_INPUTS:,}", "", "input"
        )
    if is_token_list(inputs):
        return (inputs,)
    for n, value in enumerate(inputs):
        if not (isinstance(value, str) or is_token_list(value)):
            raise fields.invalid_value_error(
                f"input[{n}]", "a string or a list of token IDs", value
            )
    return tuple(inputs)


def is_token_list(value: Any) -> bool:
    """Whether a prompt or an input is given as token IDs."""
    return isinstance(value, list) and bool(value) and all(type(token) is int for token in value)


def _encode_vector(vector: list[float] | str, as_base64: bool) -> list[float] | str:
    if isinstance(vector, str) == as_base64:
        return vector
    if isinstance(vector, str):
        vector_bytes = base64.b64decode(vector)
        return list(struct.unpack(f"<{len(vector_bytes) // 4}f", vector_bytes))
    return base64.b64encode(struct.pack(f"<{len(vector)}f", *vector)).decode()
