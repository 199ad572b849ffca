"""A supervised llama.cpp computes what ``transformers`` and ``peft`` do, and survives faults."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import replace

import httpx
import peft
import psutil
import pytest
import torch
import transformers

from tests.servers.llama import installed
from tests.support.app.installation import wait_until
from tests.support.tiny_models import FAMILIES, save_tiny_model
from tondo.genai_gateway.hosting import memory, vocabulary
from tondo.genai_gateway.hosting.sources import find_source
from tondo.genai_gateway.hosting.spec import HostingError, ServerFailure, ServerRequest, ServerSpec
from tondo.genai_gateway.hosting.supervisor import Supervisor

pytestmark = pytest.mark.thorough
MESSAGES = [
    {"role": "user", "content": "Where is my parcel 12345? It's urgent. " * 6 + "Cafe\u0301"}
]
ENDLESS = {"stream": True, "max_tokens": 100, "grammar": "root ::= [a-z]{500}"}


class World:
    """A model with random adapters, and its supervisor."""

    def __init__(self, folder, stack, family="smollm"):
        self.folder, self._stack, self.crashes = folder, stack, []
        self.model = save_tiny_model(folder / "model", family)
        self.tokenizer = transformers.AutoTokenizer.from_pretrained(self.model)
        self.tokens = self.tokenizer.apply_chat_template(
            MESSAGES, add_generation_prompt=True, return_dict=False
        )
        program = str(installed() / "env" / "bin" / "llama-server")
        self.spec = ServerSpec(name="tiny", model=str(self.model), program=program, threads=1)

    def progress(self, step, done, total):
        assert done <= total

    def crashed(self, reason):
        self.crashes.append(reason)

    def adapter_failed(self, adapter):
        pass

    def start(self, **changes):
        spec = replace(self.spec, **{"is_quantized": False, **changes})
        self.supervisor = Supervisor(spec, lambda name: self.folder / name, self)
        self._stack.callback(self.supervisor.close)

    def add_adapter(self, name, **manifest):
        torch.manual_seed(sum(name.encode()))
        config = peft.LoraConfig(r=4, lora_alpha=6, target_modules="all-linear")
        config.init_lora_weights = False
        peft.get_peft_model(self._load(), config).save_pretrained(self.folder / name)
        digest = find_source(str(self.model), accepts_gguf=False).digest(self.progress)
        about = {"base": {"model": "tiny", "digest": digest}, "control_tokens": ["<|im_end|>"]}
        about["sample"] = {"messages": MESSAGES, "tokens": len(self.tokens)}
        (self.folder / name / "manifest.json").write_text(json.dumps(about | manifest))

    def expected(self, adapter=""):
        """Returns the probability of each token to come first in the answer."""
        model = self._load()
        model = peft.PeftModel.from_pretrained(model, self.folder / adapter) if adapter else model
        with torch.no_grad():
            return model(torch.tensor([self.tokens])).logits[0, -1].softmax(0).tolist()

    def relay(self, adapter="", adapters=(), **body):
        content = json.dumps({"messages": MESSAGES, "temperature": 0, **body}).encode()
        return self.supervisor.relay(ServerRequest("/chat/completions", content, adapter, adapters))

    async def assert_matches(self, adapter="", adapters=()):
        options = {"max_tokens": 4, "logprobs": True, "top_logprobs": 20, "ignore_eos": True}
        options["grammar"] = "root ::= [a-z]+"  # half of a character would have no probabilities
        head, *chunks = [part async for part in self.relay(adapter, adapters, **options)]
        assert head.status == 200, chunks
        answer, expected = json.loads(b"".join(chunks)), self.expected(adapter)
        assert answer["usage"]["prompt_tokens"] == len(self.tokens)
        served = answer["choices"][0]["logprobs"]["content"][0]["top_logprobs"]
        for token in served:
            assert torch.e ** token["logprob"] == pytest.approx(expected[token["id"]], rel=0.02)
        assert len(served) == 20

    def servers(self):
        children = psutil.Process().children()
        return [
            each for each in children if each.name() == "llama-server" and each.status() != "zombie"
        ]

    def _load(self):
        return transformers.AutoModelForCausalLM.from_pretrained(self.model, dtype=torch.float32)


@pytest.fixture
def world(request, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache, with a comma"))
    with ExitStack() as stack:
        yield World(tmp_path, stack, getattr(request, "param", "smollm"))


def run(world, scenario):
    async def whole():
        try:
            await scenario()
        finally:
            await world.supervisor._upstream.close()

    asyncio.run(whole())


@pytest.mark.parametrize("world", FAMILIES, indirect=True)
def test_a_converted_model_and_its_adapters_have_the_original_probabilities(world):
    for name in "ab":
        world.add_adapter(name)
    world.start(concurrency=1)  # one slot, whose cached prompt must not pass to another adapter
    assert world.expected("a") != pytest.approx(world.expected("b"), rel=0.5)

    async def scenario():
        for adapter in ("", "a", "b", "", "b", "a"):
            await world.assert_matches(adapter, ("a", "b"))
        await world.supervisor.check_adapter("a", ())

    run(world, scenario)


def test_an_adapters_reasoning_is_part_of_its_answer(world):
    world.add_adapter("a")
    world.start()
    engine, server = world.supervisor._engine, world.supervisor._server
    assert engine.address(server, "a", {"messages": MESSAGES})["reasoning_format"] == "none"
    assert "reasoning_format" not in engine.address(server, "", {"messages": MESSAGES})


def test_an_adapter_must_match_the_loaded_weights_whatever_the_folder_holds(world):
    world.add_adapter("old")
    world.start()
    expected = world.expected("old")
    save_tiny_model(world.model, seed=1)
    world.add_adapter("new")
    world.expected = lambda _: expected

    async def scenario():
        (failure,) = [part async for part in world.relay("new")]
        assert "has other weights" in failure.what
        await world.assert_matches("old")

    run(world, scenario)


def test_a_gguf_file_is_served_as_it_is_but_takes_no_adapter(world):
    world.add_adapter("a")
    world.start()
    (converted,) = world.folder.glob("cache*/*/*/*.gguf")
    world.start(model=str(converted))

    async def scenario():
        await world.assert_matches()
        (failure,) = [part async for part in world.relay("a")]
        assert "has other weights" in failure.what

    run(world, scenario)
    (cut := world.folder / "cut.gguf").write_bytes(converted.read_bytes()[:-999])
    with pytest.raises(HostingError, match="damaged or incomplete"):
        world.start(model=str(cut))


def test_a_new_adapter_interrupts_no_request(world):
    for name in "ab":
        world.add_adapter(name)
    world.start()

    async def scenario():
        stream = world.relay("a", **ENDLESS)
        await anext(stream)
        await asyncio.gather(world.assert_matches("b"), world.assert_matches())
        assert len(world.servers()) == 2
        assert b"".join([chunk async for chunk in stream]).endswith(b"data: [DONE]\n\n")
        assert len(world.servers()) == 1

    run(world, scenario)


def test_a_wrong_adapter_is_refused_and_harms_no_other(world):
    world.add_adapter("a")
    world.add_adapter("foreign", base={"model": "other/model", "digest": "0"})
    world.add_adapter("reworded", sample={"messages": MESSAGES, "tokens": 3})
    world.start()

    async def scenario():
        with pytest.raises(HostingError, match="was trained on other/model"):
            await world.supervisor.check_adapter("foreign", ("a",))
        with pytest.raises(HostingError, match="the training turned it into 3"):
            await world.supervisor.check_adapter("reworded", ("a", "foreign"))
        await world.assert_matches("a", ("foreign",))

    run(world, scenario)


def test_a_killed_server_is_reported_and_started_again(world):
    world.add_adapter("a")
    world.start()

    async def scenario():
        await world.assert_matches("a")
        (server,) = world.servers()
        server.suspend()
        stream = asyncio.ensure_future(anext(world.relay("a", **ENDLESS)))
        await asyncio.sleep(0)
        server.kill()
        assert await stream == ServerFailure(
            "the server of tiny failed: llama-server was killed, perhaps for lack of memory",
            "Try again.",
        )
        await world.supervisor.restart_if_exited()
        await world.assert_matches("a")

    run(world, scenario)
    assert len(world.crashes) == len(world.servers()) == 1


def test_the_server_is_private_and_has_a_low_priority(world, monkeypatch):
    monkeypatch.setenv("OPENAI_API_KEY", "a secret")
    world.start()
    (server,) = world.servers()
    (address,) = (each.laddr for each in server.net_connections() if each.status == "LISTEN")
    assert address.ip == "127.0.0.1"
    assert "a secret" not in server.environ().values()
    assert server.nice() > psutil.Process().nice()
    url = f"http://127.0.0.1:{address.port}/v1/chat/completions"
    assert httpx.post(url, json={"messages": MESSAGES}, trust_env=False).status_code == 401


def test_the_server_ends_when_its_supervisor_is_killed(world):
    script = f"""
from unittest.mock import Mock
from tondo.genai_gateway.hosting.supervisor import *
supervisor = Supervisor({world.spec!r}, Mock(), Mock())
print(flush=True)
input()"""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", script], **pipes) as supervisor:
        supervisor.stdout.readline()
        processes = psutil.Process(supervisor.pid).children(recursive=True)
        os.kill(supervisor.pid, signal.SIGKILL)
    assert processes
    wait_until(
        lambda: all(not p.is_running() or p.status() == "zombie" for p in processes), 10, "its end"
    )


def edit(path, **changes):
    path.write_text(json.dumps(json.loads(path.read_text()) | changes))


def test_what_cannot_be_served_exactly_is_refused(world, monkeypatch):
    def refusal(**changes):
        with pytest.raises(HostingError) as error:
            world.start(**changes)
        assert world.servers() == []
        return str(error.value)

    assert "conda install -c conda-forge llama.cpp" in refusal(program="no-such-server")
    assert "supports at most 256 tokens" in refusal(context_tokens=257)
    assert "exited with status 1 while it started" in refusal(program="false")
    with monkeypatch.context() as patch:
        patch.setattr(memory, "_available_bytes", lambda: 600_000_000)
        assert "needs 0.4 GB of memory, of which 0.0 GB are weights, but only 0.1 GB" in refusal()
    with monkeypatch.context() as patch:
        patch.setattr(vocabulary, "sample_tokens", lambda folder: [1])
        (world.model / "config.json").touch()
        assert "into other tokens than the model's own tokenizer" in refusal()
    weights = world.model / "model.safetensors"
    weights.write_bytes(weights.read_bytes()[:-1])
    assert "damaged or incomplete" in refusal()
    edit(world.model / "tokenizer_config.json", chat_template=None)
    assert "no chat template" in refusal()
    edit(world.model / "config.json", rope_parameters={"rope_type": "yarn"})
    assert "yarn scaling of positions cannot be converted" in refusal()
    edit(world.model / "config.json", architectures=["GemmaForCausalLM"])
    assert "Serve a GGUF file" in refusal()
    weights.rename(world.model / "pytorch_model.bin")
    assert "Pickled weights are never loaded" in refusal()
