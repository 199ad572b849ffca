"""Runs a model on llama.cpp's server."""

from __future__ import annotations

import math
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import orjson

from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.hosting import vocabulary
from tondo.genai_gateway.hosting.cache import cached_file, file_identity, machine_lock, remembered
from tondo.genai_gateway.hosting.engine import Engine, Server
from tondo.genai_gateway.hosting.llama_requests import (
    LLAMA_OPTIONS,
    normalize_texts,
    rewrite_request,
)
from tondo.genai_gateway.hosting.memory import require_memory
from tondo.genai_gateway.hosting.process import ServerProcess, find_program
from tondo.genai_gateway.hosting.sources import find_source, read_settings
from tondo.genai_gateway.hosting.spec import (
    HostingError,
    ProgressCallback,
    ServerSpec,
    context_length,
)
from tondo.genai_gateway.operating_system import usable_core_count

INSTALL_HINT = (
    "In a container, build the image with --build-arg MODEL_SERVER=llama.cpp. Elsewhere, "
    "run `brew install llama.cpp` or `conda install -c conda-forge llama.cpp`. If it is not on "
    "the PATH, set llm.llama_server. Then run: tondo down && tondo up"
)
_CONVERTER_VERSION = 1
_BUFFER_BYTES = 400_000_000
"""An allowance for the program itself, and for the values of the tokens in one batch."""
_CACHE_VALUE_BYTES = 2
_CONTEXT_STEP = 256
"""The server rounds each request's context up to a multiple of this."""
_Q8_BYTES_PER_WEIGHT = 34 / 32
_OPTIONS = (
    *("--jinja", "--no-webui", "--no-slots", "--offline", "--no-warmup", "--fit", "off"),
    *("--cache-ram", "0"),  # by default, it keeps up to 8 GB of earlier prompts
)


class LlamaCpp(Engine):
    """Fetches a model, and converts it unless it is a GGUF file.

    The server loads adapters only when it starts. So a new adapter takes a second server, which
    maps the same weights into memory.
    """

    options, names_stop_sequence = LLAMA_OPTIONS, False

    def __init__(self, spec: ServerSpec, report: ProgressCallback) -> None:
        self._spec, self._report = spec, report
        self._program = find_program(spec.program, INSTALL_HINT)
        self.source = source = find_source(spec.model, accepts_gguf=True)
        self._adapter_files: dict[str, Path] = {}
        self._sample_tokens: list[int] | None = None
        self._template_abilities: Mapping[str, bool] = {}
        self._composes_accents = False
        if source.is_gguf:
            require_memory(spec.name, source.weight_bytes, _BUFFER_BYTES)
            self._file = source.fetch(report) / source.files[0].name
            self._weight_bytes = source.weight_bytes
            key = ["shape", *file_identity(self._file)]
            self._measure(*remembered(key, partial(_read_shape, self._file)))
        else:
            self._convert()

    def prepare_adapter(self, digest: str, folder: Path) -> None:
        def convert(target: Path) -> None:
            from tondo.genai_gateway.hosting.conversion import Architecture, convert_adapter

            convert_adapter(folder, target, Architecture(self._config))

        key = ["adapter", _CONVERTER_VERSION, digest]
        self._adapter_files[digest] = cached_file(key, ".gguf", convert)

    def start(self, adapters: Mapping[str, Path], running: Server | None) -> Server:
        spec, files = self._spec, [self._adapter_files[digest] for digest in adapters]
        command = [self._program, "--model", str(self._file), "--alias", spec.name, *_OPTIONS]
        command += ["--parallel", str(spec.concurrency), "--threads", str(_threads(spec))]
        command += ["--ctx-size", str(self._context * spec.concurrency)]
        if files:  # by their names, because the folder's path could contain a comma
            command += ["--lora", ",".join(file.name for file in files)]
        working_bytes = self._working_bytes + sum(file.stat().st_size for file in files)
        with machine_lock("memory"):  # two servers must not count on the same free memory
            require_memory(spec.name, 0 if running else self._weight_bytes, working_bytes)
            self._report("loading the model", 0, 0)
            process = ServerProcess(
                command,
                "LLAMA_API_KEY",
                {"CUDA_VISIBLE_DEVICES": ""},
                files[0].parent if files else None,
            )
        try:
            self._check_tokenizer(process)
            properties = orjson.loads(process.call("/props"))
            self._template_abilities = properties.get("chat_template_caps", {})
        except BaseException:
            process.stop()
            raise
        return Server(process, (*adapters,))

    def address(self, server: Server, adapter: str, body: Json) -> Json:
        # Unless a request says otherwise, the server applies all of its adapters at once.
        scales = [
            {"id": index, "scale": float(each == adapter)}
            for index, each in enumerate(server.adapters)
        ]
        body = rewrite_request(body, self._template_abilities)
        if self._composes_accents:
            body |= {n: normalize_texts(body[n]) for n in ("messages", "prompt") if n in body}
        if adapter:  # as in its evaluation, all that it writes is the answer
            body.setdefault("reasoning_format", "none")
        return {**body, "model": self._spec.name, "lora": scales}

    def count_tokens(self, server: Server, body: Json) -> int:
        prompt = orjson.loads(server.process.call("/apply-template", body))["prompt"]
        response = server.process.call("/tokenize", {"content": prompt, "add_special": True})
        return len(orjson.loads(response)["tokens"])

    def _convert(self) -> None:
        """Checks that the model can be converted and fits, and only then downloads its weights."""
        source, report, is_quantized = self.source, self._report, self._spec.is_quantized
        folder = source.fetch(report, with_weights=False)
        config = self._config = read_settings(folder, "config.json")
        shape_key = ["shape", _CONVERTER_VERSION, config]
        stored_bytes = 4 if config.get("dtype", config.get("torch_dtype")) == "float32" else 2
        bytes_per_weight = _Q8_BYTES_PER_WEIGHT if is_quantized else 2
        self._weight_bytes = math.ceil(source.weight_bytes / stored_bytes * bytes_per_weight)
        self._measure(*remembered(shape_key, partial(_configured_shape, config)))
        vocabulary.chat_template(folder)
        require_memory(self._spec.name, self._weight_bytes, self._working_bytes)
        source.fetch(report)

        def convert(target: Path) -> None:
            from tondo.genai_gateway.hosting.conversion import convert_model

            weights = [folder / file.name for file in source.files if file.has_weights]
            convert_model(weights, target, report, is_quantized=is_quantized)

        files = [file_identity(folder / file.name) for file in source.files]
        self._file = cached_file([_CONVERTER_VERSION, is_quantized, files], ".gguf", convert)
        sample = partial(vocabulary.sample_tokens, folder)
        self._sample_tokens = remembered([vocabulary.SAMPLE_TEXT, files], sample)
        composes_accents = partial(vocabulary.composes_accents, folder)
        self._composes_accents = remembered(["normalizer", files], composes_accents)

    def _measure(self, context_limit: int, cached_values_per_token: int) -> None:
        self._context = context_length(self._spec, context_limit)
        tokens = math.ceil(self._context / _CONTEXT_STEP) * _CONTEXT_STEP * self._spec.concurrency
        self._working_bytes = tokens * cached_values_per_token * _CACHE_VALUE_BYTES + _BUFFER_BYTES

    def _check_tokenizer(self, process: ServerProcess) -> None:
        if self._sample_tokens is not None:
            response = process.call("/tokenize", {"content": vocabulary.SAMPLE_TEXT})
            if orjson.loads(response)["tokens"] != self._sample_tokens:
                raise HostingError(
                    "llama.cpp splits text into other tokens than the model's own tokenizer",
                    vocabulary.GGUF_HINT,
                )


def _threads(spec: ServerSpec) -> int:
    """By default one core stays free, because all threads wait whenever one is interrupted."""
    return spec.threads or max(usable_core_count() - 1, 1)


def _configured_shape(config: Mapping[str, Any]) -> tuple[int, int]:
    """Returns a model's longest context, and the values that it caches for each token."""
    from tondo.genai_gateway.hosting.conversion import Architecture

    model = Architecture(config)
    cached_values = 2 * model.layers * model.key_value_heads * model.head_size
    return config["max_position_embeddings"], cached_values


def _read_shape(file: Path) -> tuple[int, int]:
    """Like ``_configured_shape``, for a GGUF file."""
    from gguf import GGUFReader

    try:
        fields = GGUFReader(file).fields
        prefix = fields["general.architecture"].contents()
    except ValueError, LookupError, OverflowError, MemoryError:
        raise HostingError(
            f"{file} is damaged or incomplete", "Copy or download it again."
        ) from None
    if "tokenizer.chat_template" not in fields:
        raise vocabulary.missing_template_error()

    def number(name: str, default: int = 0) -> int:
        value = fields[f"{prefix}.{name}"].contents() if f"{prefix}.{name}" in fields else default
        return int(max(value) if isinstance(value, list) else value)  # it may differ by layer

    heads = number("attention.head_count") or 1
    head_size = number("attention.key_length", number("embedding_length") // heads)
    heads = number("attention.head_count_kv", heads)
    return number("context_length"), 2 * number("block_count") * heads * head_size
