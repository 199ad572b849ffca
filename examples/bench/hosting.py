"""Measures a hosted language model against its bare server, and fine-tuning against plain peft."""

from __future__ import annotations

import statistics
import tempfile
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import httpx
import orjson
import psutil

from tondo.app.client.opening import connect
from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.examples.bench.processes import HOST, run_server
from tondo.examples.bench.registry import BASELINES
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.examples.bench.sandbox import Sandbox, create_sandbox
from tondo.genai_gateway.hosting.llama_cpp import LlamaCpp
from tondo.genai_gateway.hosting.sources import pinned_name
from tondo.genai_gateway.hosting.spec import HostingError, ServerSpec

SEED, MODEL, TOKEN_COUNT = 61, "HuggingFaceTB/SmolLM2-135M-Instruct", 200
_STREAM_ROUNDS, _START_ROUNDS, _TIMEOUT_S = 7, 3, 300.0
_MESSAGES = [{"role": "user", "content": "Tell me a long story about a lighthouse."}]


def run(platform: Platform, size: int | None = None) -> Json:
    """Streams answers of ``size`` tokens from a temporary platform, and fine-tunes the model."""
    tokens = resolve_size(size, TOKEN_COUNT, 20, "tokens")
    from tondo.examples.bench.fine_tuning import measure_fine_tuning

    program = platform.settings.llm.llama_server
    try:
        model = pinned_name(MODEL, accepts_gguf=True)
        command = _server_command(ServerSpec(name="bench", model=model, program=program))
    except HostingError as error:
        raise Unavailable(error.what, error.hint) from None
    with tempfile.TemporaryDirectory(prefix="tondo-") as name:
        sandbox = create_sandbox(Path(name))
        variables = {**sandbox.environment, "TONDO_LLM_LLAMA_SERVER": program}
        sandbox = replace(sandbox, environment=variables)
        try:
            sandbox.run("tondo", "up")
            sandbox.run("tondo", "llm", "serve", model, "--name", "bench")
            values = _measure_serving(sandbox, model, command, tokens)
        finally:
            sandbox.run("tondo", "down")
        values |= measure_fine_tuning(model, Path(name), steps=tokens // 8, seed=SEED)
    return build_report(
        "hosting",
        seed=SEED,
        baseline=BASELINES["hosting"],
        values=values,
        ratios={
            "tokens_per_s_vs_server": values["tokens_per_s"] / values["server_tokens_per_s"],
            "first_answer_vs_server": values["first_answer_s"] / values["server_first_answer_s"],
            "training_vs_peft": values["training_tokens_per_s"] / values["peft_tokens_per_s"],
        },
        packages=("torch", "peft", "transformers"),
    )


def _server_command(spec: ServerSpec) -> list[str]:
    """Downloads and converts the model, and returns the command that a replica would run."""
    process = LlamaCpp(spec, lambda *_: None).start({}, None).process
    try:
        return psutil.Process(process.pid).cmdline()[:-1]  # without its port
    finally:
        process.stop()


def _measure_serving(sandbox: Sandbox, model: str, command: Sequence[str], tokens: int) -> Json:
    url, port = f"http://{HOST}:{sandbox.environment['TONDO_HTTP_PORT']}", find_free_port()
    remote = connect(url, sandbox.platform().home.operator_key.read_text().strip())
    headers = {"authorization": f"Bearer {remote.create_llm_key('bench', project='bench')}"}
    command, server_url = [*command, str(port)], f"http://{HOST}:{port}"
    with (
        httpx.Client(base_url=f"{url}/llm", headers=headers, trust_env=False) as gateway,
        httpx.Client(base_url=server_url, trust_env=False) as server,
    ):
        with run_server(command, f"{server_url}/health"):
            # The sides alternate, so that a busy machine slows them alike.
            rates = [
                (_tokens_per_s(gateway, tokens), _tokens_per_s(server, tokens))
                for _ in range(_STREAM_ROUNDS)
            ]
        starts = []
        for number in range(_START_ROUNDS):
            start = time.perf_counter()
            remote.serve_llm(model, name := f"bench-{number}", wait=False)
            _wait_for_answer(gateway, name)
            middle = time.perf_counter()
            with run_server(command, f"{server_url}/health"):
                _wait_for_answer(server, name)
                starts.append((middle - start, time.perf_counter() - middle))
    names = "tokens_per_s", "server_tokens_per_s", "first_answer_s", "server_first_answer_s"
    series = *zip(*rates, strict=True), *zip(*starts, strict=True)
    return {n: round(statistics.median(each), 2) for n, each in zip(names, series, strict=True)}


def _tokens_per_s(client: httpx.Client, tokens: int) -> float:
    body = {"model": "bench", "messages": _MESSAGES, "temperature": 0, "max_tokens": tokens}
    body |= {"ignore_eos": True, "stream": True, "stream_options": {"include_usage": True}}
    start = time.perf_counter()
    response = client.post("/v1/chat/completions", json=body, timeout=_TIMEOUT_S)
    seconds = time.perf_counter() - start
    events = [orjson.loads(line[6:]) for line in response.iter_lines() if line[:7] == "data: {"]
    if not events or events[-1].get("usage", {}).get("completion_tokens") != tokens:
        raise Unavailable(f"an answer is incomplete: {response.text[-300:]}", "Run it again.")
    return tokens / seconds


def _wait_for_answer(client: httpx.Client, model: str) -> None:
    body = {"model": model, "messages": _MESSAGES, "temperature": 0, "max_tokens": 1}
    deadline = time.monotonic() + _TIMEOUT_S
    while not (
        response := client.post("/v1/chat/completions", json=body, timeout=_TIMEOUT_S)
    ).is_success:
        if response.status_code != 404 or time.monotonic() > deadline:  # 404 until it is a route
            raise Unavailable(f"{model} did not answer: {response.text[:300]}", "Run it again.")
        time.sleep(0.02)
