"""Splits a request for embeddings into calls that a provider accepts."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import replace

from tondo.genai_gateway.conversation import EmbeddingAnswer, EmbeddingRequest, Usage
from tondo.genai_gateway.errors import GatewayError
from tondo.genai_gateway.money.tokens import estimate_input_tokens
from tondo.genai_gateway.providers.adapter import BatchLimit
from tondo.genai_gateway.upstreams.backend import Backend
from tondo.genai_gateway.upstreams.routing import Target

_CONCURRENT_CALLS = 8


class EmbeddingBatches:
    """The calls for one request, across its retries and targets.

    A retry sends only the batches that its target has not answered. All vectors of a response come
    from one target, because those of different models cannot be compared.
    """

    def __init__(self, request: EmbeddingRequest) -> None:
        self._request = request
        self._unfinished: dict[Target, dict[range, EmbeddingAnswer]] = {}

    async def embed(self, backend: Backend, target: Target) -> EmbeddingAnswer:
        """Returns all vectors, in order. Raises CannotTranslate or UpstreamFailed."""
        batches = list(_split(self._request, backend.batch_limit(target.model)))
        if len(batches) == 1:
            return await backend.embed(self._request, target.model)
        answers = self._unfinished.setdefault(target, {})
        waiting, failures = [b for b in reversed(batches) if b not in answers], list[GatewayError]()

        async def send_batches() -> None:
            # After a failure, the calls in progress finish, because they are billed anyway.
            while waiting and not failures:
                batch = waiting.pop()
                try:
                    answers[batch] = await backend.embed(self._select(batch), target.model)
                except GatewayError as failure:
                    failures.append(failure)

        await asyncio.gather(*(send_batches() for _ in range(_CONCURRENT_CALLS)))
        if failures:
            raise failures[0]
        del self._unfinished[target]
        vectors = tuple(vector for batch in batches for vector in answers[batch].vectors)
        usage = sum((answer.usage for answer in answers.values()), Usage())
        return EmbeddingAnswer(answers[batches[0]].model, vectors, usage)

    def unused(self) -> list[tuple[Target, Usage]]:
        """Returns what the targets that did not finish bill for the batches that they answered."""
        return [
            (target, sum((self._billed(*item) for item in answers.items()), Usage()))
            for target, answers in self._unfinished.items()
            if answers
        ]

    def _billed(self, batch: range, answer: EmbeddingAnswer) -> Usage:
        if answer.usage.input:
            return answer.usage
        return Usage(estimate_input_tokens(self._select(batch)))

    def _select(self, batch: range) -> EmbeddingRequest:
        return replace(self._request, inputs=self._request.inputs[batch.start : batch.stop])


def _split(request: EmbeddingRequest, limit: BatchLimit) -> Iterator[range]:
    """Yields the inputs' indexes for each call. No text has more tokens than bytes."""
    start = tokens = 0
    for index, text in enumerate(request.inputs):
        size = len(text.encode() if isinstance(text, str) else text)
        if index > start and (index - start == limit.inputs or tokens + size > limit.tokens):
            yield range(start, index)
            start, tokens = index, 0
        tokens += size
    yield range(start, len(request.inputs))
