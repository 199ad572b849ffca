"""Describes a model server and the requests that it gets."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from tondo.genai_gateway.errors import Unavailable

ProgressCallback = Callable[[str, int, int], None]
"""Takes a step's description, the bytes that it has processed, and their total (0 if unknown)."""
COUNT_PATH = "/count"
"""The replica answers a chat request for this path with its ``input_tokens``."""


class HostingError(Unavailable):
    """A model cannot be fetched, converted or run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerSpec:
    """What each replica of a model runs. With ``gpus`` that is vLLM, and otherwise llama.cpp.

    Attributes:
        model: A path, or ``OWNER/NAME[:FILE][@REVISION]`` on Hugging Face.
        program: The server's executable.
        context_tokens: The most tokens of a prompt and its answer. 0 chooses a default.
        concurrency: The number of requests that are answered at once.
        threads: The threads of llama.cpp. 0 uses all cores but one.
        is_quantized: Whether a model that is converted for llama.cpp gets weights of 8 bits.
        tool_parser: vLLM's name for the format of the model's tool calls.
        reasoning_parser: vLLM's name for the format of its reasoning. Qwen3's is detected.
    """

    name: str
    model: str
    program: str
    context_tokens: int = 0
    concurrency: int = 4
    threads: int = 0
    gpus: int = 0
    is_quantized: bool = True
    tool_parser: str = ""
    reasoning_parser: str = ""


class ServerRequest(NamedTuple):
    """A request for a model server. ``path`` is below ``/v1``, and adapters are package digests.

    ``adapter`` is empty for the base model. A server that has to load it also loads the others in
    ``adapters``, and drops the rest. So a new replica needs no other information.
    """

    path: str
    body: bytes
    adapter: str = ""
    adapters: tuple[str, ...] = ()


class ResponseHead(NamedTuple):
    """The start of a server's response. ``ignored`` names the request's options that it lacks."""

    status: int
    content_type: str
    ignored: tuple[str, ...] = ()


class ServerFailure(NamedTuple):
    """Ends a response that failed. Unlike an exception, it reaches the gateway unchanged."""

    what: str
    hint: str = ""


ResponsePart = ResponseHead | bytes | ServerFailure


def context_length(spec: ServerSpec, model_limit: int) -> int:
    """Returns the context to run with. Raises HostingError if the model does not support it."""
    if 0 < model_limit < spec.context_tokens:
        raise HostingError(
            f"{spec.model} supports at most {model_limit:,} tokens",
            f"Lower context_tokens to {model_limit}.",
        )
    return spec.context_tokens or min(model_limit or _DEFAULT_CONTEXT, _DEFAULT_CONTEXT)


_DEFAULT_CONTEXT = 4_096
