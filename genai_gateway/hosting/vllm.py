"""Runs a model on vLLM's server, which is installed in an environment of its own."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

import orjson

from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.hosting.engine import Engine, Server
from tondo.genai_gateway.hosting.memory import require_gpu_memory
from tondo.genai_gateway.hosting.options import has_prefill
from tondo.genai_gateway.hosting.process import HOST, ServerProcess, StartFailed, find_program
from tondo.genai_gateway.hosting.sources import find_source, read_settings
from tondo.genai_gateway.hosting.spec import (
    HostingError,
    ProgressCallback,
    ServerSpec,
    context_length,
)

INSTALL_HINT = (
    "In a container, build the image with --build-arg MODEL_SERVER=vllm. Elsewhere, run "
    "`python -m venv /opt/vllm && /opt/vllm/bin/pip install vllm` on the GPU nodes, and set "
    "llm.vllm to /opt/vllm/bin/vllm. Then run: tondo restart"
)
_OPTIONS = (
    *("--no-trust-remote-code", "--load-format", "safetensors", "--language-model-only"),
    *("--distributed-executor-backend", "mp"),  # it must not start a Ray of its own
    "--disable-uvicorn-access-log",
)
_LORA_OPTIONS = (
    *("--enable-lora", "--max-lora-rank", "64", "--max-loras", "4", "--max-cpu-loras", "64"),
)
_QWEN_PARSER = "qwen3"
_REQUEST_OPTIONS = frozenset(
    {
        *("min_tokens", "stop_token_ids", "bad_words", "include_stop_str_in_output", "echo"),
        *("structured_outputs", "skip_special_tokens", "reasoning_effort", "prompt_logprobs"),
    }
)
_PROMPT_FIELDS = (
    *("model", "messages", "tools", "chat_template_kwargs"),
    *("continue_final_message", "add_generation_prompt"),
)
_VARIABLES = {
    "HF_HUB_OFFLINE": "1",
    "VLLM_ALLOW_RUNTIME_LORA_UPDATING": "1",
    "VLLM_HOST_IP": HOST,
    "VLLM_NO_USAGE_STATS": "1",
}


class Vllm(Engine):
    """Fetches a model. The server loads adapters while it runs, under their digests."""

    options, names_stop_sequence = _REQUEST_OPTIONS, True

    def __init__(self, spec: ServerSpec, report: ProgressCallback) -> None:
        self._spec, self._report = spec, report
        self._program = find_program(spec.program, INSTALL_HINT)
        self.source = find_source(spec.model, accepts_gguf=False)
        config = read_settings(self.source.fetch(report, with_weights=False), "config.json")
        text_config = config.get("text_config") or config
        self._context = context_length(spec, text_config.get("max_position_embeddings", 0))
        require_gpu_memory(spec.name, self.source.weight_bytes)
        self._folder = self.source.fetch(report)
        detected_parser = _QWEN_PARSER if _thinks_like_qwen(config, self._folder) else ""
        parser = spec.reasoning_parser or detected_parser
        self._reasoning_parser = "" if parser == "none" else parser
        self._can_skip_parser = parser in ("none", detected_parser)
        self._supports_lora = True

    def prepare_adapter(self, digest: str, folder: Path) -> None:
        if not self._supports_lora:
            raise HostingError(
                f"vLLM does not support adapters on {self._spec.model}", "Tune another base model."
            )
        if not self._can_skip_parser:
            raise HostingError(
                f"the reasoning_parser of {self._spec.name} could hide an adapter's answers",
                "Serve the adapter on a LanguageModel without reasoning_parser.",
            )

    def start(self, adapters: Mapping[str, Path], running: Server | None) -> Server:
        server = running or Server(self._launch())
        try:
            for digest, folder in adapters.items():
                if digest not in server.adapters:
                    body = {"lora_name": digest, "lora_path": str(folder)}
                    server.process.call("/v1/load_lora_adapter", body)
                    server.adapters += (digest,)
        except BaseException:
            if running is None:
                server.process.stop()
            raise
        # Old adapters stay registered for requests under way. vLLM evicts their weights itself.
        return server

    def address(self, server: Server, adapter: str, body: Json) -> Json:
        # An adapter was evaluated without the penalty that its base's settings may ask for.
        result = {"repetition_penalty": 1.0, **body} if adapter else {**body}
        if result.get("max_tokens", 0) >= self._context:  # as the gateway's default often is
            result["max_tokens"] = self._context
            # Some releases would leave no room for the prompt. Only chats have no default limit.
            if "messages" in body:
                del result["max_tokens"]
        if self._reasoning_parser == _QWEN_PARSER and (adapter or has_prefill(body)):
            # These answers have no </think>, so the parser would return them as reasoning. It is
            # off for any falsy value, whereas the template changes the prompt only for false.
            template_options = body.get("chat_template_kwargs") or {}
            if "messages" in body and isinstance(template_options, dict):
                result["chat_template_kwargs"] = {"enable_thinking": 0, **template_options}
        if has_prefill(body):
            result |= {"continue_final_message": True, "add_generation_prompt": False}
        return result | {"model": adapter or self._spec.name}

    def count_tokens(self, server: Server, body: Json) -> int:
        prompt = {name: body[name] for name in _PROMPT_FIELDS if name in body}
        return int(orjson.loads(server.process.call("/tokenize", prompt))["count"])

    def _launch(self) -> ServerProcess:
        spec = self._spec
        command = [self._program, "serve", str(self._folder), "--served-model-name", spec.name]
        command += ["--max-model-len", str(self._context), "--max-num-seqs", str(spec.concurrency)]
        command += ["--tensor-parallel-size", str(spec.gpus), *_OPTIONS]
        if self._supports_lora:
            command += _LORA_OPTIONS
        if self._reasoning_parser:
            command += ["--reasoning-parser", self._reasoning_parser]
        if spec.tool_parser:
            command += ["--enable-auto-tool-choice", "--tool-call-parser", spec.tool_parser]
        # It compiles kernels with tools from its own environment.
        path = os.pathsep.join([str(Path(self._program).parent), os.environ.get("PATH", "")])
        self._report("loading the model", 0, 0)
        try:
            return ServerProcess(command, "VLLM_API_KEY", {**_VARIABLES, "PATH": path})
        except StartFailed as failure:
            # Only vLLM knows which models, quantizations and kernels can have adapters.
            if not (self._supports_lora and "not support LoRA" in failure.output):
                raise
        self._supports_lora = False
        return self._launch()


def _thinks_like_qwen(config: Json, folder: Path) -> bool:
    """Whether it is a Qwen3 that thinks unless told not to. Some of that family never think."""
    files = (folder / "chat_template.jinja", folder / "tokenizer_config.json")
    template = next((file.read_bytes() for file in files if file.exists()), b"")
    is_qwen = str(config.get("model_type")).startswith("qwen3")
    return is_qwen and b"enable_thinking is false" in template
