"""On a real llama.cpp, each option of a request has its effect, is listed as ignored, or fails."""

from __future__ import annotations

import json
from contextlib import closing
from unittest.mock import Mock

import pytest

from tests.servers import llama
from tests.support.genai_gateway.gateway_world import KEY, ask, open_test_gateway, run
from tests.support.tiny_models import save_tiny_model
from tondo.genai_gateway.hosting.routes import HostedModel, write_hosted_models
from tondo.genai_gateway.hosting.spec import ServerSpec
from tondo.genai_gateway.hosting.supervisor import Supervisor
from tondo.genai_gateway.providers.adapter import without_none
from tondo.genai_gateway.upstreams.connection import HttpUpstream

pytestmark = pytest.mark.thorough
CHAT, MESSAGES, COMPLETIONS = "/v1/chat/completions", "/v1/messages", "/v1/completions"
QUESTION = [{"role": "user", "content": "What is the capital of France?"}]
HEADERS = {"authorization": f"Bearer {KEY}", "anthropic-version": "2023-06-01"}
NO_ARGUMENTS = {"type": "object", "properties": {}, "additionalProperties": False}
TOOLS = [{"type": "function", "function": {"name": n, "parameters": NO_ARGUMENTS}} for n in "fg"]
TEMPLATE_WITH_TOOLS = (
    "{% if tools %}<|im_start|>system\n{% for t in tools %}{{ t.function.name }}"
    "{{ t.function.description }}{% endfor %}<|im_end|>\n{% endif %}"
    "{% for m in messages %}<|im_start|>{{ m.role }}\n{{ m.content or '' }}"
    '{% for c in m.tool_calls or [] %}<tool_call>{"name": "{{ c.function.name }}", '
    '"arguments": {{ c.function.arguments | tojson }}}</tool_call>{% endfor %}<|im_end|>\n'
    "{% endfor %}{% if add_generation_prompt %}<|im_start|>assistant\n{% endif %}"
)


class Host:
    """A gateway in front of one supervised server."""

    def __init__(self, folder, model):
        program = str(llama.installed() / "env" / "bin" / "llama-server")
        spec = ServerSpec(name="m", model=str(model), program=program, threads=1, concurrency=1)
        self._supervisor, self._file = Supervisor(spec, Mock(), Mock()), folder / "hosted.json"
        write_hosted_models(self._file, [HostedModel(name="m", server="m")])

    def post(self, path=CHAT, config=None, **fields):
        body = {"model": "m", "temperature": 0, "max_tokens": 8}
        body |= fields if "prompt" in fields else {"messages": QUESTION, **fields}

        async def send():
            self._supervisor._upstream = HttpUpstream(private=True)  # for this event loop
            app = open_test_gateway(
                config or {},
                hosted_models=self._file,
                relay=lambda _, request: self._supervisor.relay(request),
            )
            try:
                return await ask(app, path, without_none(body), headers=HEADERS)
            finally:
                await self._supervisor._upstream.close()

        return run(send())

    def text(self, **fields):
        response = self.post(**fields)
        assert response.status == 200, response.body
        return response.json()["choices"][0]["message"]["content"]

    def close(self):
        self._supervisor.close()


@pytest.fixture(scope="module")
def smol(tmp_path_factory):
    with closing(Host(tmp_path_factory.mktemp("smol"), llama.MODEL)) as host:
        yield host


def schema(**keywords):
    properties = {"type": "object", "properties": {"p": keywords}, "required": ["p"]}
    return {"type": "json_schema", "json_schema": {"name": "a", "schema": properties}}


def events(response):
    lines = response.body.splitlines()
    return [json.loads(line[6:]) for line in lines if line.startswith(b"data: {")]


@pytest.mark.parametrize(
    ("path", "fields", "message"),
    [
        (CHAT, {"tools": TOOLS}, "has no tools"),
        (CHAT, {"tools": TOOLS, "tool_choice": "required", "stream": True}, "has no tools"),
        (MESSAGES, {"tools": [{"name": "f", "input_schema": NO_ARGUMENTS}]}, "has no tools"),
        (CHAT, {"functions": [TOOLS[0]["function"]]}, "functions"),
        (CHAT, {"add_generation_prompt": False}, "support add_generation_prompt"),
        (CHAT, {"repetition_context_size": 0}, "support repetition_context_size"),
        (CHAT, {"min_tokens": 5}, "support min_tokens"),
        (CHAT, {"web_search_options": {"search_context_size": "low"}}, "web_search_options"),
        (CHAT, {"max_tokens": 0}, "max_tokens"),
        *(
            (CHAT, {"response_format": schema(type="string", pattern=each)}, "cannot enforce")
            for each in ("[0-9]{5}", r"^\d{5}$", "^(?=1)[0-9]{5}$")
        ),
        (COMPLETIONS, {"prompt": "a", "echo": True}, "support echo"),
        (COMPLETIONS, {"prompt": "a", "suffix": "b"}, "support suffix"),
        (COMPLETIONS, {"prompt": "a", "logprobs": 1}, "only for chat"),
        (COMPLETIONS, {"prompt": ["a", "b"]}, "single prompt"),
    ],
)
def test_an_option_without_an_effect_is_refused(smol, path, fields, message):
    response = smol.post(path, **fields)
    assert (response.status, message in response.body.decode()) == (400, True), response.body


@pytest.mark.parametrize("stream", [False, True])
def test_harmless_options_and_removed_logprobs_are_listed(smol, stream):
    config = {"policies": {"standard": {"steps": [{"step": "secrets", "action": "refuse"}]}}}
    fields = {"user": "u", "reasoning_effort": "low", "logprobs": True, "store": False}
    response = smol.post(config=config, stream=stream, **fields)
    assert response.headers["x-tondo-ignored"] == "user, reasoning_effort, logprobs"
    assert "x-tondo-ignored" not in smol.post(stream=stream, logprobs=True).headers


@pytest.mark.parametrize(
    "output",
    [{"type": "json_object"}, {"type": "json_schema", "json_schema": {"name": "a", "schema": {}}}],
)
def test_json_is_enforced_without_a_schema(smol, output):
    assert smol.text().startswith("The capital")
    assert smol.text(response_format=output).startswith("{")


@pytest.mark.parametrize("stream", [False, True])
def test_an_answer_that_violates_its_schema_fails(smol, stream):
    fields = {"max_tokens": 80, "stream": stream}
    narrow = schema(type="number", minimum=0.51234, maximum=0.51235)
    assert b"violates the schema at p" in smol.post(response_format=narrow, **fields).body
    valid = smol.post(response_format=schema(type="string", pattern=r"^[0-9]\.a$"), **fields)
    assert (valid.status, b'"error"' in valid.body) == (200, False), valid.body


@pytest.mark.parametrize("path", [CHAT, COMPLETIONS])
@pytest.mark.parametrize("stop", ["Paris. X", ["", " is"], [""]])
def test_a_stream_with_stop_sequences_equals_the_whole_answer(smol, path, stop):
    def text(choice):
        return choice.get("text") or choice.get("message", choice.get("delta", {})).get("content")

    fields = {"stop": stop, "max_tokens": 7}
    fields |= {"prompt": "Berlin is in Germany. The capital of France"} if path != CHAT else {}
    whole = smol.post(path, **fields).json()
    chunks = events(smol.post(path, stream=True, stream_options={"include_usage": True}, **fields))
    choices = [choice for chunk in chunks for choice in chunk["choices"]]
    assert "".join(filter(None, map(text, choices))) == (text(whole["choices"][0]) or "")
    assert choices[-1]["finish_reason"] == whole["choices"][0]["finish_reason"]
    assert chunks[-1]["usage"]["total_tokens"] == whole["usage"]["total_tokens"]
    assert all(chunk["choices"] for chunk in events(smol.post(path, stream=True, **fields)))


def test_a_response_marks_the_item_that_was_cut_off(smol):
    fields = {"messages": None, "max_tokens": None, "input": "Tell me a long story."}
    whole = smol.post("/v1/responses", max_output_tokens=16, **fields).json()
    *_, item, end = events(smol.post("/v1/responses", max_output_tokens=16, stream=True, **fields))
    for each in (whole, whole["output"][0], item["item"], end["response"]["output"][0]):
        assert each["status"] == "incomplete"


def test_anthropic_clients_can_set_top_k(smol):
    fields = {"messages": [{"role": "user", "content": "Tell me a story."}], "max_tokens": 6}
    smol.text(**fields)  # a prompt that is not cached yet is rounded differently
    message = smol.post(MESSAGES, temperature=1, top_k=1, **fields).json()
    assert message["content"][0]["text"] == smol.text(**fields)


def test_a_prefill_can_be_empty_or_complete(smol):
    empty, complete = ([*QUESTION, {"role": "assistant", "content": c}] for c in ("", "Paris."))
    assert smol.text(messages=empty, max_tokens=3) == "The capital of"
    response = smol.post(messages=complete, logit_bias={"2": 100})  # <|im_end|>
    assert response.json()["choices"][0]["finish_reason"] == "stop"


def test_a_repetition_penalty_has_an_effect(smol):
    assert smol.text(repetition_penalty=5) != smol.text()


@pytest.mark.parametrize(
    ("sequences", "text", "reason", "sequence"),
    [
        (["Paris", "l of F"], "The capita", "stop_sequence", "l of F"),
        (["The"], "", "stop_sequence", "The"),
        (["Paris!"], "The capital of France is Paris", "max_tokens", None),
    ],
)
def test_anthropic_clients_learn_the_stop_sequence(smol, sequences, text, reason, sequence):
    fields = {"stop_sequences": sequences, "max_tokens": 6}
    message = smol.post(MESSAGES, **fields).json()
    assert "".join(block["text"] for block in message["content"]) == text
    assert (message["stop_reason"], message["stop_sequence"]) == (reason, sequence)
    usage = smol.post(stop=sequences, max_tokens=6).json()["usage"]
    assert message["usage"]["output_tokens"] == usage["completion_tokens"]
    assert sum(n for name, n in message["usage"].items() if "input" in name) == 37
    deltas = [
        e["delta"] for e in events(smol.post(MESSAGES, stream=True, **fields)) if "delta" in e
    ]
    assert "".join(delta.get("text", "") for delta in deltas) == text
    assert (deltas[-1]["stop_reason"], deltas[-1]["stop_sequence"]) == (reason, sequence)


def test_an_answer_leaves_out_its_prefill(smol):
    turns = [*QUESTION, {"role": "assistant", "content": "Well, the answer is"}]
    assert smol.text(messages=turns, max_tokens=1) == " Paris"
    assert (
        smol.post(MESSAGES, messages=turns, max_tokens=1).json()["content"][0]["text"] == " Paris"
    )


@pytest.mark.parametrize("fields", [{}, {"system": "Réponds. " + "1234567890" * 9}])
def test_tokens_are_counted_exactly(smol, fields):
    usage = smol.post(MESSAGES, max_tokens=1, **fields).json()["usage"]
    count = smol.post(f"{MESSAGES}/count_tokens", max_tokens=None, temperature=None, **fields)
    assert count.json()["input_tokens"] == sum(n for name, n in usage.items() if "input" in name)


def test_a_named_tool_is_required_and_a_malformed_answer_is_not_quoted(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    settings = (model := save_tiny_model(tmp_path / "model")) / "tokenizer_config.json"
    settings.write_text(
        json.dumps(json.loads(settings.read_text()) | {"chat_template": TEMPLATE_WITH_TOOLS})
    )
    with closing(Host(tmp_path, model)) as host:
        # A model with random weights calls no tool, but the server must not let it end without one.
        fields = {"tools": TOOLS, "max_tokens": 1, "logit_bias": {"2": 100}}  # <|im_end|>
        assert b"response is empty" in host.post(**fields).body
        both = host.post(**fields, tool_choice="required").json()
        named = host.post(**fields, tool_choice={"type": "function", "function": {"name": "g"}})
        assert named.json()["choices"][0]["finish_reason"] == "length"
        assert named.json()["usage"]["prompt_tokens"] == both["usage"]["prompt_tokens"] - 1
        failure = host.post(max_tokens=100)  # random bytes
        assert (failure.status, b"malformed answer" in failure.body) == (502, True)
