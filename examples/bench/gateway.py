"""Compares the gateway's overhead with a Ray Serve echo app and the LiteLLM proxy.

Both gateways call the same zero-latency stub LLM server and use the same load generator. Tondo
enforces an API key, rate limits, a budget and pattern guardrails, while LiteLLM only checks a key.
The echo app makes no upstream call, so that call counts toward Tondo's overhead.
"""

from __future__ import annotations

import json
import statistics
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import psutil

from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.app.installation.compose import Platform
from tondo.examples.bench.arms.gateway import API_KEY, MODEL_PATHS, run_echo_and_gateway
from tondo.examples.bench.cpu import ProcessGroup, replica_processes, total_cpu_seconds
from tondo.examples.bench.load import (
    MAX_CONNECTIONS,
    LoadTarget,
    OpenLoopLoad,
    run_closed_loop,
    run_open_loop,
)
from tondo.examples.bench.processes import HOST, process_tree, run_server
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.genai_gateway.on_ray import APP_NAME

CONCURRENCY = 128
STREAM_COUNT = 10_000
_ROUNDS = 5
_DURATION_S = 10.0
_RAMP_UP_S = 0.2
_CHAT_PATH = "/chat/completions"
_NO_LITELLM_MESSAGE = "not measured: set bench.litellm_python to an interpreter with litellm[proxy]"
_PROMPT = "Please tell me about the weather in Paris in spring, and what one should wear in April."
_MESSAGES = [
    {"role": "system", "content": "You are a helpful assistant that answers briefly."},
    {"role": "user", "content": _PROMPT},
]


@dataclass(frozen=True, slots=True)
class ServerUnderTest:
    """The URL and processes of one server under test."""

    url: str
    processes: ProcessGroup = ()

    def target(self, model: str = "m", *, stream: bool = False) -> LoadTarget:
        """Returns a load test target for a chat completion, optionally streamed."""
        request = {"model": model, "max_tokens": 100, "messages": _MESSAGES, "stream": stream}
        return LoadTarget(self.url, [json.dumps(request).encode()], API_KEY)


def run(platform: Platform, size: int | None = None) -> Json:
    """Measures every arm; ``size`` is the number of streams for the memory measurement.

    The LiteLLM ratios are null unless ``bench.litellm_python`` is set.
    """
    stream_count = resolve_size(size, STREAM_COUNT, 2 * CONCURRENCY, "streams")
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as temp_dir:
        folder = Path(temp_dir)
        with _run_arms(folder, platform.settings.bench.litellm_python) as arms:
            request_stats = _measure_arms(arms)
            values = {
                "requests": request_stats,
                **_added_latency(request_stats),
                **_measure_streaming(arms),
                **_measure_memory(arms["ours"], stream_count),
                "litellm": "measured" if "litellm" in arms else _NO_LITELLM_MESSAGE,
            }
    return build_report(
        "gateway",
        seed=0,
        baseline="a Ray Serve echo app; the LiteLLM proxy",
        values=values,
        ratios=_baseline_ratios(request_stats),
        packages=("ray",),
    )


@contextmanager
def _run_arms(folder: Path, litellm_python: str) -> Iterator[dict[str, ServerUnderTest]]:
    """Starts all servers under test and yields them by name."""
    with ExitStack() as stack:
        upstream = stack.enter_context(run_model_server())
        serve_url = stack.enter_context(run_echo_and_gateway(folder, upstream))
        processes = process_tree(psutil.Process())
        arms = {
            "direct": ServerUnderTest(f"{upstream}{MODEL_PATHS['m']}{_CHAT_PATH}"),
            "echo": ServerUnderTest(f"{serve_url}/echo", replica_processes(processes, "echo")),
            "ours": ServerUnderTest(
                f"{serve_url}/llm/v1{_CHAT_PATH}", replica_processes(processes, APP_NAME)
            ),
        }
        if litellm_python:
            arms["litellm"] = stack.enter_context(_run_litellm(litellm_python, upstream, folder))
        yield arms


@contextmanager
def run_model_server() -> Iterator[str]:
    """Runs the stub LLM server in a subprocess and yields its URL."""
    port = find_free_port()
    url = f"http://{HOST}:{port}"
    command = [sys.executable, "-m", "tondo.examples.bench.arms.model_server", str(port)]
    with run_server(command, f"{url}/0/0{_CHAT_PATH}"):
        yield url


@contextmanager
def _run_litellm(python: str, upstream: str, folder: Path) -> Iterator[ServerUnderTest]:
    """Runs the LiteLLM proxy in a separate Python environment, with API key authentication."""
    port, config = find_free_port(), folder / "litellm.yaml"
    server = {"model": "openai/bench", "api_base": upstream + MODEL_PATHS["m"], "api_key": "none"}
    settings = {
        "model_list": [{"model_name": "m", "litellm_params": server}],
        "general_settings": {"master_key": API_KEY},
        "litellm_settings": {"telemetry": False},
    }
    config.write_text(json.dumps(settings))
    command = [python, "-E", "-m", "litellm.proxy.proxy_cli", "--config", str(config)]
    command += ["--host", HOST, "--port", str(port)]
    url, env = f"http://{HOST}:{port}", {"LITELLM_LOCAL_MODEL_COST_MAP": "True"}
    with run_server(command, f"{url}/", LITELLM_LOG="ERROR", **env) as process:
        yield ServerUnderTest(f"{url}/v1{_CHAT_PATH}", process_tree(process))


def _measure_arms(arms: Mapping[str, ServerUnderTest]) -> dict[str, Json]:
    """Returns each server's median results over several rounds.

    The rounds are interleaved so that background load affects all servers equally.
    """
    rounds = [{name: _measure_arm(arm) for name, arm in arms.items()} for _ in range(_ROUNDS)]
    return {
        name: {
            key: round(statistics.median(round_stats[name][key] for round_stats in rounds), 1)
            for key in rounds[0][name]
        }
        for name in arms
    }


def _measure_arm(arm: ServerUnderTest) -> dict[str, float]:
    """Load-tests one server with a single connection, then with concurrent connections."""
    target, seconds = arm.target(), _DURATION_S / _ROUNDS
    run_closed_loop(target, MAX_CONNECTIONS, 0.2)
    serial_stats, cpu_before = (
        run_closed_loop(target, 1, seconds),
        total_cpu_seconds(arm.processes),
    )
    parallel_stats = run_closed_loop(target, MAX_CONNECTIONS, seconds)
    return {
        "p50_us": serial_stats["p50_us"],
        "p99_us": serial_stats["p99_us"],
        "requests_per_s": parallel_stats["requests_per_s"],
        "cpu_us": (total_cpu_seconds(arm.processes) - cpu_before)
        / max(1, parallel_stats["requests"])
        * 1e6,
        "errors": serial_stats["errors"] + parallel_stats["errors"],
    }


def _added_latency(request_stats: Mapping[str, Json]) -> Json:
    """Returns the median latency that the gateway adds on a single connection."""
    gateway_p50_us = request_stats["ours"]["p50_us"]
    return {
        "added_median_ms": round((gateway_p50_us - request_stats["echo"]["p50_us"]) / 1_000, 3),
        "added_median_over_direct_ms": round(
            (gateway_p50_us - request_stats["direct"]["p50_us"]) / 1_000, 3
        ),
    }


def _measure_streaming(arms: Mapping[str, ServerUnderTest]) -> Json:
    """Measures completion and added latency of concurrent streams (64 words, 20 ms apart)."""
    stream_stats = {
        name: measure_streams(arm, "m", 2 * CONCURRENCY)
        for name, arm in arms.items()
        if name != "echo"
    }
    gateway_stats, direct_stats = stream_stats["ours"], stream_stats["direct"]
    stats_by_length = {
        "8 words": measure_streams(arms["ours"], "short", CONCURRENCY, at_once=8, words=8),
        "64 words": measure_streams(arms["ours"], "m", 16, at_once=8),
    }
    return {
        "streams": CONCURRENCY if gateway_stats["whole"] == gateway_stats["requests"] else 0,
        "inter_token_p99_ms": round(
            (gateway_stats["gap_p99_us"] - direct_stats["gap_p99_us"]) / 1_000, 2
        ),
        "word_delay_p99_ms": {
            name: round(stats["delay_p99_us"] / 1_000, 2) for name, stats in stream_stats.items()
        },
        "first_token_ms": {
            length: round(stats["first_p50_us"] / 1_000, 2)
            for length, stats in stats_by_length.items()
        },
        "streaming": stream_stats,
    }


def measure_streams(
    arm: ServerUnderTest,
    model: str,
    stream_count: int,
    at_once: int = CONCURRENCY,
    words: int = 64,
) -> Json:
    """Runs a streaming load test. ``whole`` in the result counts the complete streams.

    Streams start at random times, so that their words do not arrive all at once.
    """
    load = OpenLoopLoad(at_once / _RAMP_UP_S, stream_count, at_once, words)
    return run_open_loop(arm.target(model, stream=True), load)


def _measure_memory(gateway: ServerUnderTest, stream_count: int) -> Json:
    """Measures the gateway's memory growth between 20% and 100% of the streams."""
    warmup_count, rss_samples = stream_count // 5, []
    for count in (warmup_count, stream_count - warmup_count):
        stats = measure_streams(gateway, "burst", count)
        if stats["whole"] < count:
            return {"memory_mb": f"{count - stats['whole']} of {count} streams were incomplete"}
        rss_samples.append(sum(process.memory_info().rss for process in gateway.processes))
    return {
        "memory_mb": [round(size / 1e6, 1) for size in rss_samples],
        "memory_bytes_per_stream": round(
            (rss_samples[1] - rss_samples[0]) / (stream_count - warmup_count)
        ),
    }


def _baseline_ratios(request_stats: Mapping[str, Json]) -> dict[str, float | None]:
    """Returns the gateway's throughput and CPU time relative to the baselines."""
    gateway, litellm = request_stats["ours"], request_stats.get("litellm")
    return {
        "throughput_vs_echo": gateway["requests_per_s"] / request_stats["echo"]["requests_per_s"],
        "throughput_vs_litellm": litellm and gateway["requests_per_s"] / litellm["requests_per_s"],
        "cpu_vs_litellm": litellm and gateway["cpu_us"] / litellm["cpu_us"],
    }
