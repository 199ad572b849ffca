"""A stream ends at its first stop sequence, however the text is split into tokens and chunks."""

from __future__ import annotations

import asyncio
import json

from hypothesis import given
from hypothesis import strategies as st

from tondo.genai_gateway.hosting.llama_requests import cut_at_stop_sequence

PIECES = st.text("ab\né", min_size=1, max_size=4)


def expected_answer(tokens, sequences):
    """Writes one character at a time. Returns the text, the sequence and the tokens used."""
    text = ""
    for count, token in enumerate(tokens, 1):
        for character in token:
            text += character
            for sequence in sorted(sequences, key=len, reverse=True):
                if text.endswith(sequence):
                    return text.removesuffix(sequence), sequence, count
    return text, None, len(tokens)


def server_stream(tokens):
    events = [
        {
            "choices": [{"finish_reason": None, "delta": {"content": token}}],
            "timings": {"cache_n": 2, "prompt_n": 5, "predicted_n": count},
        }
        for count, token in enumerate(tokens, 1)
    ]
    events.append({"choices": [{"finish_reason": "length", "delta": {}}]})
    events.append({"choices": [], "usage": {"prompt_tokens": 7, "completion_tokens": len(tokens)}})
    return "".join(f"data: {data}\n\n" for data in (*map(json.dumps, events), "[DONE]")).encode()


@given(st.lists(PIECES, max_size=8), st.lists(PIECES, min_size=1, max_size=3), st.integers(1, 400))
def test_a_stream_is_cut_like_its_whole_text(tokens, sequences, chunk_size):
    async def chunks():
        stream = server_stream(tokens)
        for start in range(0, len(stream), chunk_size):
            yield stream[start : start + chunk_size]

    async def read():
        return b"".join([chunk async for chunk in cut_at_stop_sequence(chunks(), sequences)])

    *lines, last_line = asyncio.run(read()).removesuffix(b"\n\n").split(b"\n\n")
    events = [json.loads(line.removeprefix(b"data: ")) for line in lines]
    choices, usage = [each for event in events for each in event["choices"]], events[-1]["usage"]
    text = "".join(choice["delta"]["content"] for choice in choices)
    answer = text, choices[-1].get("stop_reason"), usage["completion_tokens"]
    assert answer == expected_answer(tokens, sequences)
    assert (usage["prompt_tokens"], last_line) == (7, b"data: [DONE]")
