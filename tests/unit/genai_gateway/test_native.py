"""Between client and provider of one schema everything travels as it came, also what is unknown."""

from __future__ import annotations

from typing import Any

import orjson
import pytest

from tests.support.genai_gateway.gateway_exchange import PATHS, exchange, refusing
from tests.support.genai_gateway.gateway_world import Got, chat_chunks, message_events, unnamed
from tests.support.genai_gateway.sdk_answers import INVENTED, STREAMS, WHOLE, response, with_fields
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.sse import EventParser

TURN = {"role": "user", "content": "Hi", "invented": INVENTED}
REQUESTS: dict[str, Json] = {
    "openai": {
        "messages": [
            TURN,
            {"role": "assistant", "content": None, "audio": {"id": "a"}, "reasoning_content": "r"},
            {"role": "user", "content": [{"type": "text", "text": "so", "invented": INVENTED}]},
        ],
        "tools": [{"type": "function", "function": {"name": "f", "invented": INVENTED}}],
        "tool_choice": {"type": "invented", "n": 1},
        "response_format": {"type": "json_schema", "json_schema": {"name": "n", "schema": {}}},
    },
    "anthropic": {
        "max_tokens": 5,
        "system": [{"type": "text", "text": "s", "invented": INVENTED}],
        "messages": [
            TURN,
            {"role": "user", "content": "again"},
            {"role": "assistant", "content": [{"type": "invented", "data": INVENTED}]},
        ],
        "tools": [{"name": "f", "input_schema": {"type": "object"}, "invented": INVENTED}],
        "thinking": {"type": "adaptive", "display": "omitted"},
        "output_config": {"effort": "max", "invented": INVENTED},
    },
    "openai-responses": {
        "input": [
            TURN,
            {"type": "message", "id": "m1", "role": "assistant", "phase": "final", "content": "x"},
            {
                "type": "function_call",
                "call_id": "c",
                "name": "f",
                "arguments": "{}",
                "caller": "p",
            },
            {"type": "function_call_output", "call_id": "c", "output": "done", "id": "o1"},
            {"type": "invented", "data": INVENTED},
        ],
        "instructions": "be kind",
        "store": True,
        "tools": [{"type": "function", "name": "f", "parameters": {}}],
    },
}
POLICY = {
    "unread": "pass",
    "steps": [{"step": "pii"}, {"step": "secrets", "action": "refuse", "on": ["output"]}],
}


def passed(schema: str, answer: Any, policy: str = "", **more: Any) -> tuple[Json, Got]:
    """What a provider receives, and what the client does, for an answer or a stream of events."""
    body = {"model": "m", **REQUESTS[schema], **more, "invented": INVENTED}
    given: Json = {"schema": schema, "config": {"policies": {"p": POLICY}}, "policy": policy}
    (got,), (received,) = exchange(answer, PATHS[schema], body, **given)
    return received.json(), got


@pytest.mark.parametrize("policy", ["", "p"])
@pytest.mark.parametrize("schema", WHOLE)
def test_requests_arrive_as_they_were_sent(schema: str, policy: str) -> None:
    """Only the model's name is the gateway's; invented fields arrive in every object but the form
    of an answer, where they are refused.
    """
    form = {n: value for n, value in REQUESTS[schema].items() if n == "response_format"}
    body = with_fields(REQUESTS[schema], {"odd_field": INVENTED}) | form
    sent, got = passed(schema, WHOLE[schema](), policy, **body)
    assert got.status == 200, got.body
    assert sent == {"model": "upstream-model", **body, "invented": INVENTED}


@pytest.mark.parametrize("policy", ["", "p"])
@pytest.mark.parametrize("schema", WHOLE)
def test_answers_arrive_as_they_were_sent(schema: str, policy: str) -> None:
    """Every type of the SDK, with the fields that its next version may have."""
    answer = WHOLE[schema]()
    _, got = passed(schema, answer, policy)
    shown = got.json()
    if policy:
        # Log probabilities would repeat what a policy removed.
        answer, shown = (orjson.loads(orjson.dumps(without(each))) for each in (answer, shown))
    assert shown == answer


def without(value: Any) -> Any:
    """A document without log probabilities."""
    if isinstance(value, dict):
        return {k: without(v) for k, v in value.items() if k != "logprobs"}
    return [without(item) for item in value] if isinstance(value, list) else value


@pytest.mark.parametrize("policy", ["", "p"])
@pytest.mark.parametrize("schema", STREAMS)
def test_streams_arrive_as_they_were_sent(schema: str, policy: str) -> None:
    """Every event in its order, byte for byte unless a policy reads it."""
    events = STREAMS[schema]()
    more = {"stream_options": {"include_usage": True}} if schema == "openai" else {}
    _, got = passed(schema, events, policy, stream=True, **more)
    if not policy:
        assert got.body == b"".join(events)
        return
    sent = EventParser().feed(b"".join(events))
    assert [name for name, _ in got.events()] == [name.decode() for name, _ in sent]
    wanted = [data for _, data in sent if data != b"[DONE]"]
    assert [without(data) for _, data in got.events() if data != "[DONE]"] == [
        without(orjson.loads(data)) for data in wanted
    ]


def test_nothing_refers_to_what_no_provider_stored() -> None:
    """Without a store, items go by their content, and reasoning without any is left out."""
    reasoning = {"type": "reasoning", "id": "rs_1", "summary": []}
    sealed = {**reasoning, "encrypted_content": "QUJD"}
    told = {**reasoning, "content": [{"type": "reasoning_text", "text": "Hm."}]}
    said = {"type": "message", "role": "assistant", "content": "x"}
    call = {"type": "function_call", "call_id": "c", "name": "f", "arguments": "{}"}
    search = {"type": "web_search_call", "id": "ws_1", "status": "completed"}
    given = [reasoning, {**said, "id": "msg_1"}, sealed, told, {**call, "id": "fc_1"}, search]
    sent, _ = passed("openai-responses", response(), input=given, store=None)
    assert sent["store"] is False
    assert sent["input"] == [said, sealed, told, call, search]
    sent, _ = passed("openai-responses", response(), input=given, store=True)
    assert sent["input"] == given


def test_an_answer_may_have_parts_that_nobody_knows() -> None:
    """They reach the client as they came."""
    part = {"type": "output_audio", "data": "aaaa", "transcript": "hi"}
    item = {"type": "message", "id": "m", "role": "assistant", "content": [part]}
    _, got = passed("openai-responses", response() | {"output": [item]})
    assert got.json()["output"] == [item]


def test_an_error_in_a_list_keeps_its_meaning() -> None:
    """Google's compatible servers put their errors in one."""
    told = {"code": 400, "message": "The input exceeds the maximum number of tokens"}
    _, got = passed("openai", refusing(400, [{"error": told}]))
    assert (got.status, got.json()["error"]["code"]) == (400, "context_length_exceeded")


@pytest.mark.parametrize("asked", [False, True])
def test_only_the_usage_is_left_out_of_a_stream(asked: bool) -> None:
    """Of a client that did not ask for it; whatever stands beside it arrives."""
    usage = {"prompt_tokens": 1, "completion_tokens": 1, "total_tokens": 2}
    choice = {"index": 0, "delta": {"content": "Hi"}, "finish_reason": None}
    head = {"id": "1", "model": "x", "created": 1}
    chunks: list[Json] = [
        {**head, "choices": [choice], "usage": usage},
        {**head, "choices": [], "citations": ["u"], "usage": usage},
        {**head, "choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}]},
        {**head, "choices": [], "usage": usage, "timings": {"predicted_n": 1}},
    ]
    events = [unnamed(chunk) for chunk in chunks]
    options = {"stream_options": {"include_usage": True}} if asked else {}
    _, got = passed("openai", [*events, b"data: [DONE]\n\n"], stream=True, **options)
    shown = [data for _, data in got.events() if data != "[DONE]"]
    if not asked:
        chunks = [{n: v for n, v in chunk.items() if n != "usage"} for chunk in chunks[:3]]
        chunks[1]["choices"] = [{"index": 0, "delta": {}, "finish_reason": None}]
    assert shown == chunks


@pytest.mark.parametrize("policy", ["", "p"])
@pytest.mark.parametrize(
    ("schema", "events"),
    [
        ("openai", [*chat_chunks(["Hel"], finish=None), b"data: [DONE]\n\n"]),
        ("anthropic", [*message_events(["Hel"], stop=None), message_events([])[-1]]),
    ],
)
def test_a_truncated_stream_ends_with_an_error_and_no_terminator(schema, events, policy) -> None:
    """Clients stop reading at the terminator, so an error after it would go unnoticed."""
    _, got = passed(schema, events, policy, stream=True)
    assert b"[DONE]" not in got.body
    assert b"message_stop" not in got.body
    assert "ended before the response was complete" in got.events()[-1][1]["error"]["message"]


def test_an_error_goes_on_with_the_numbers_of_its_stream() -> None:
    """Clients sort the events of a response by them."""
    head = {"response": {"id": "r", "model": "m", "status": "in_progress"}}
    events = [{"type": "response.created", **head}, {"type": "response.in_progress", **head}]
    events.append({"type": "response.output_text.delta", "output_index": 0, "delta": "Hi"})
    sent = [unnamed({**event, "sequence_number": n}) for n, event in enumerate(events)]
    _, got = passed("openai-responses", sent, stream=True)
    shown = [data for _, data in got.events()]
    assert [event["sequence_number"] for event in shown] == [0, 1, 2, 3]
    assert shown[-1]["type"] == "error"
