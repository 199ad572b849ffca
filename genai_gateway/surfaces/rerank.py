"""Implements the rerank API, compatible with Cohere, Jina, vLLM and llama.cpp."""

from __future__ import annotations

from typing import Any

from tondo.genai_gateway.conversation import Json, RerankAnswer, RerankRequest
from tondo.genai_gateway.errors import BadRequest
from tondo.genai_gateway.reading import FieldReader

_MAX_DOCUMENTS = 1000


def parse_rerank_request(body: Json) -> RerankRequest:
    """Parses a ``POST /v1/rerank`` request. Raises BadRequest."""
    fields = FieldReader(body)
    query, documents = fields.text("query"), fields.items("documents")
    if not documents:
        raise fields.invalid_value_error("documents", "a non-empty list", documents)
    if len(documents) > _MAX_DOCUMENTS:
        message = f"too many documents: got {len(documents):,}, the limit is {_MAX_DOCUMENTS:,}"
        raise BadRequest(message, "Split the documents across multiple requests.", "documents")
    document_texts = [
        _document_text(fields, index, document) for index, document in enumerate(documents)
    ]
    return RerankRequest(
        model=fields.text("model"),
        inputs=(query, *document_texts),
        top=fields.integer("top_n", least=1),
        returns_documents=bool(fields.flag("return_documents")),
        extra=fields.unread_fields(),
    )


def format_rerank_response(
    response: RerankAnswer, request: RerankRequest, response_id: str
) -> Json:
    """Builds the response body, with the most relevant documents first."""
    ranked_scores = sorted(enumerate(response.scores), key=lambda pair: -pair[1])[: request.top]
    results: list[Json] = [{"index": n, "relevance_score": score} for n, score in ranked_scores]
    if request.returns_documents:
        for result in results:
            result["document"] = {"text": request.inputs[result["index"] + 1]}
    usage = {"prompt_tokens": response.usage.input, "total_tokens": response.usage.input}
    return {"id": response_id, "model": response.model, "results": results, "usage": usage}


def _document_text(fields: FieldReader, index: int, document: Any) -> str:
    text = document.get("text") if isinstance(document, dict) else document
    if not isinstance(text, str):
        raise fields.invalid_value_error(f"documents[{index}]", "a string", document)
    return text
