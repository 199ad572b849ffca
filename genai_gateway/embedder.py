"""In-process text embeddings with the all-MiniLM-L6-v2 model."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from hashlib import sha256
from pathlib import Path
from threading import Lock
from typing import Any

import numpy as np

from tondo.genai_gateway.conversation import ChatRequest, EmbeddingAnswer, EmbeddingRequest, Usage
from tondo.genai_gateway.errors import CannotTranslate, ConfigurationError, UpstreamFailed
from tondo.genai_gateway.providers.adapter import token_ids_error
from tondo.genai_gateway.upstreams.backend import Backend, PreparedChat

MODEL_NAME = "all-MiniLM-L6-v2"
MODEL_FILE, VOCABULARY_FILE = "onnx/model.onnx", "vocab.txt"
# The weights of sentence-transformers/all-MiniLM-L6-v2, converted for ONNX Runtime.
_REPOSITORY = f"Xenova/{MODEL_NAME}"
_REVISION = "751bff37182d3f1213fa05d7196b954e230abad9"
_FILE_DIGESTS = {
    MODEL_FILE: "759c3cd2b7fe7e93933ad23c4c9181b7396442a2ed746ec7c1d46192c469c46e",
    VOCABULARY_FILE: "07eced375cec144d27c900241f3e339478dec958f92fddbc551f295c992038a3",
}
DOWNLOAD_COMMAND = (
    f"hf download {_REPOSITORY} {' '.join(_FILE_DIGESTS)} --revision {_REVISION} --local-dir"
)
"""The command that downloads the model. Append the destination folder."""
_DOWNLOAD_HINT = (
    f"Run `{DOWNLOAD_COMMAND} FOLDER` on a machine with access to Hugging Face, then set"
    " `minilm_folder: FOLDER` in gateway.yaml."
)
DIMENSIONS = 384
_MAX_CHUNK_TOKENS, _MAX_TOKENS = 256, 8192
_load_lock = Lock()

Float32Array = np.ndarray[Any, np.dtype[np.float32]]


def read_model_file(name: str, folder: str) -> bytes:
    """Reads a model file from ``folder``, or from Hugging Face if ``folder`` is empty.

    Downloads are cached by the Hugging Face client. Raises ConfigurationError if the file is
    unavailable or its checksum does not match.
    """
    path = Path(folder).expanduser() / name if folder else _download(name)
    try:
        data = path.read_bytes()
    except OSError as error:
        raise ConfigurationError(
            f"{path} cannot be read: {error.strerror}", _DOWNLOAD_HINT
        ) from None
    if sha256(data).hexdigest() != _FILE_DIGESTS[name]:
        raise ConfigurationError(f"{path} is corrupt or is not from {_REPOSITORY}", _DOWNLOAD_HINT)
    return data


def _download(name: str) -> Path:
    from huggingface_hub import hf_hub_download

    try:
        return Path(hf_hub_download(_REPOSITORY, name, revision=_REVISION))
    except Exception as error:  # the client propagates errors from several libraries
        reason = str(error).partition("\n")[0] or type(error).__name__
        raise ConfigurationError(
            f"{MODEL_NAME} cannot be downloaded: {reason}", _DOWNLOAD_HINT
        ) from error


class MiniLm:
    """The all-MiniLM-L6-v2 model (90 MB), loaded from ``folder`` or from Hugging Face."""

    def __init__(self, folder: str = "") -> None:
        import onnxruntime
        from tokenizers import BertWordPieceTokenizer

        words = read_model_file(VOCABULARY_FILE, folder).decode().split()
        self.vocabulary = len(words)
        self._tokenizer = BertWordPieceTokenizer({word: n for n, word in enumerate(words)})
        self._cls_id, self._sep_id = words.index("[CLS]"), words.index("[SEP]")
        options = onnxruntime.SessionOptions()
        # More threads would busy-wait and compete with the event loop for CPU.
        options.intra_op_num_threads = 1
        self._session = onnxruntime.InferenceSession(
            read_model_file(MODEL_FILE, folder), options, providers=["CPUExecutionProvider"]
        )

    def tokenize(self, text: str) -> list[int]:
        """Returns the token IDs for ``text``, including the start and end markers."""
        tokens: list[int] = self._tokenizer.encode(text).ids
        return tokens

    def accepts_tokens(self, tokens: Sequence[int]) -> bool:
        """Checks that token IDs are in the vocabulary and have the start and end markers."""
        has_markers = len(tokens) > 1 and (tokens[0], tokens[-1]) == (self._cls_id, self._sep_id)
        return has_markers and all(0 <= token < self.vocabulary for token in tokens)

    def embed(self, tokens: Sequence[int]) -> Float32Array:
        """Returns the L2-normalized, 384-dimensional float32 embedding of a token sequence.

        Long input is split into chunks, whose embeddings are averaged, weighted by length.
        """
        if len(tokens) <= _MAX_CHUNK_TOKENS:
            return self._embed_chunk(tokens)
        chunk_size, content = _MAX_CHUNK_TOKENS - 2, tokens[1:-1]
        chunks = [
            content[start : start + chunk_size] for start in range(0, len(content), chunk_size)
        ]
        vectors = [
            self._embed_chunk([self._cls_id, *chunk, self._sep_id]) * len(chunk) for chunk in chunks
        ]
        mean = np.sum(vectors, axis=0)
        unit_vector: Float32Array = mean / np.linalg.norm(mean)
        return unit_vector

    def _embed_chunk(self, tokens: Sequence[int]) -> Float32Array:
        input_ids = np.array([tokens], np.int64)
        inputs = {
            "input_ids": input_ids,
            "attention_mask": np.ones_like(input_ids),
            "token_type_ids": np.zeros_like(input_ids),
        }
        mean_vector = self._session.run(None, inputs)[0][0].mean(axis=0)
        unit_vector: Float32Array = mean_vector / np.linalg.norm(mean_vector)
        return unit_vector


class MiniLmBackend(Backend):
    """A backend that computes embeddings in-process, loading the model on first use."""

    def __init__(self, folder: str = "") -> None:
        self._folder = folder
        # Use a dedicated thread pool, so that downloading the model does not block other work.
        self._threads = ThreadPoolExecutor(thread_name_prefix="minilm")

    def prepare_chat(self, request: ChatRequest, model: str) -> PreparedChat:
        raise CannotTranslate(f"model {MODEL_NAME} only supports embeddings", "Use a chat model.")

    async def embed(self, request: EmbeddingRequest, model: str) -> EmbeddingAnswer:
        if request.dimensions not in (None, DIMENSIONS):
            raise CannotTranslate(
                f"model {MODEL_NAME} only supports {DIMENSIONS} dimensions", "", "dimensions"
            )
        for name in request.extra:
            raise CannotTranslate(f"{MODEL_NAME} does not support {name}", f"Remove {name}.", name)
        return await asyncio.get_running_loop().run_in_executor(self._threads, self._embed, request)

    def _embed(self, request: EmbeddingRequest) -> EmbeddingAnswer:
        try:
            model = open_minilm(self._folder)
        except ConfigurationError as error:
            raise UpstreamFailed(error.what, error.hint, retryable=False) from error
        inputs = [_tokenize(text, model) for text in request.inputs]
        vectors = tuple(model.embed(tokens).tolist() for tokens in inputs)
        return EmbeddingAnswer(MODEL_NAME, vectors, Usage(sum(map(len, inputs))))


def open_minilm(folder: str = "") -> MiniLm:
    """Returns the model, loading it once per process. Raises ConfigurationError."""
    with _load_lock:
        return _load_cached_model(folder)


_load_cached_model = cache(MiniLm)


def _tokenize(text: str | list[int], model: MiniLm) -> list[int]:
    if isinstance(text, list) and not model.accepts_tokens(text):
        raise token_ids_error(MODEL_NAME)
    tokens = model.tokenize(text) if isinstance(text, str) else text
    if len(tokens) > _MAX_TOKENS:
        message = (
            f"an input has {len(tokens):,} tokens; {MODEL_NAME} accepts at most {_MAX_TOKENS:,}"
        )
        raise CannotTranslate(message, "Split it into shorter inputs.", "input")
    return tokens
