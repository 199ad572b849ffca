"""Converts a Hugging Face tokenizer with byte-level pairs into GGUF's fields."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tondo.genai_gateway.hosting.sources import read_settings
from tondo.genai_gateway.hosting.spec import HostingError

GGUF_HINT = "Serve a GGUF file of this model, or use vLLM with gpus."
SAMPLE_TEXT = "It's 12,345.678 €  (naïve)\n\n\tI'LL pay 日本語 🙂 x_y-z?!   snake_case\r\n2024 "
"""A text on which the known ways of splitting words differ."""
_WORDS = r"(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?\p{L}+|"
_REST = r"| ?[^\s\p{L}\p{N}]+[\r\n]*|\s*[\r\n]+|\s+(?!\S)|\s+"
_SPLITTERS: dict[tuple[str, ...], str] = {
    ("ByteLevel",): "gpt-2",
    ("Digits", "ByteLevel"): "smollm",
    (_WORDS + r"\p{N}{1,3}" + _REST, "ByteLevel"): "llama-bpe",
    (_WORDS + r"\p{N}" + _REST, "ByteLevel"): "qwen2",
}
"""llama.cpp's names for the steps that split a text into words."""


def chat_template(folder: Path) -> str:
    """Returns a model's chat template. Raises HostingError if it has none."""
    if (file := folder / "chat_template.jinja").is_file():
        return file.read_text("utf-8")
    template = read_settings(folder, "tokenizer_config.json").get("chat_template")
    if isinstance(template, list):
        template = next((each["template"] for each in template if each["name"] == "default"), "")
    if not template:
        raise missing_template_error()
    return str(template)


def missing_template_error() -> HostingError:
    """Returns the error for a model that a server would prompt in a format that it guesses."""
    return HostingError("the model has no chat template", "Use its instruction-tuned variant.")


def sample_tokens(folder: Path) -> list[int]:
    """Returns the tokens of ``SAMPLE_TEXT`` according to the model's own tokenizer."""
    return list(_load(folder).encode(SAMPLE_TEXT, add_special_tokens=False).ids)


def composes_accents(folder: Path) -> bool:
    """Whether the tokenizer applies NFC. Raises HostingError if it changes texts otherwise."""
    normalizer = read_settings(folder, "tokenizer.json").get("normalizer")
    steps = normalizer.get("normalizers", [normalizer]) if normalizer else []
    if any(step["type"] != "NFC" for step in steps):
        raise HostingError("llama.cpp cannot normalize texts as this tokenizer does", GGUF_HINT)
    return bool(steps)


def write_vocabulary(writer: Any, folder: Path, size: int) -> None:
    """Adds a model's tokenizer to a GGUF writer, padded to the ``size`` of its embeddings."""
    from gguf import TokenType

    tokenizer = read_settings(folder, "tokenizer.json")
    steps = tokenizer.get("pre_tokenizer") or {}
    names = tuple(
        step.get("pattern", {}).get("Regex") or step.get("type")
        for step in steps.get("pretokenizers", [steps])
    )
    if tokenizer["model"].get("type", "BPE") != "BPE" or names not in _SPLITTERS:
        raise HostingError("the model's tokenizer cannot be converted for llama.cpp", GGUF_HINT)
    tokens = {number: (f"[PAD{number}]", TokenType.UNUSED) for number in range(size)}
    tokens |= {n: (text, TokenType.NORMAL) for text, n in tokenizer["model"]["vocab"].items()}
    for added in tokenizer.get("added_tokens", ()):
        kind = TokenType.CONTROL if added["special"] else TokenType.USER_DEFINED
        tokens[added["id"]] = added["content"], kind
    texts = [tokens[number][0] for number in range(size)]
    merges = tokenizer["model"]["merges"]
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre(_SPLITTERS[names])
    writer.add_token_list(texts)
    writer.add_token_types([tokens[number][1] for number in range(size)])
    writer.add_token_merges([pair if isinstance(pair, str) else " ".join(pair) for pair in merges])
    writer.add_chat_template(chat_template(folder))

    settings = read_settings(folder, "tokenizer_config.json")
    start, end = (_special_token(settings, name) for name in ("bos_token", "eos_token"))
    if end not in texts:
        raise HostingError("the model's tokenizer_config.json names no eos_token", GGUF_HINT)
    writer.add_eos_token_id(texts.index(end))
    writer.add_bos_token_id(texts.index(start if start in texts else end))
    writer.add_add_bos_token(_load(folder).encode("").tokens[:1] == [start])


def _special_token(settings: dict[str, Any], name: str) -> str | None:
    token = settings.get(name)
    return str(token["content"]) if isinstance(token, dict) else token


def _load(folder: Path) -> Any:
    from tokenizers import Tokenizer

    return Tokenizer.from_file(str(folder / "tokenizer.json"))
