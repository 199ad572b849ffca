"""Turns conversations into tokens with a model's own chat template."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.training.dataset import Split, read_parts, write_split
from tondo.training.package.reasons import summarize_error

Messages = Sequence[Mapping[str, str]]
_PADDING = -1


class Example(NamedTuple):
    """The tokens of a prompt, and those of its answer up to the end of the turn."""

    prompt: list[int]
    answer: list[int]

    @property
    def length(self) -> int:
        """The number of all tokens."""
        return len(self.prompt) + len(self.answer)


def pretrained_options(base: str) -> dict[str, Any]:
    """Returns the arguments of ``from_pretrained`` for a folder or ``OWNER/NAME@COMMIT``."""
    name, _, revision = (base, "", "") if base.startswith("/") else base.partition("@")
    return {
        "pretrained_model_name_or_path": name,
        "revision": revision or None,
        "trust_remote_code": False,
    }


class ChatTokenizer:
    """A base model's tokenizer. Raises BadInput if that has no chat template."""

    def __init__(self, base: str) -> None:
        from transformers import AutoTokenizer

        try:
            self._tokenizer = AutoTokenizer.from_pretrained(**pretrained_options(base))
        except (OSError, ValueError) as error:
            raise BadInput(f"cannot load {base}'s tokenizer: {summarize_error(error)}") from error
        if not self._tokenizer.chat_template:
            raise BadInput(f"{base} has no chat template", "Use its instruction-tuned variant.")
        self._base = base
        added_tokens = self._tokenizer.added_tokens_decoder.items()
        special = {number: token.content for number, token in added_tokens if token.special}
        self._special_ids, self.control_tokens = set(special), (*special.values(),)

    @property
    def adds_date(self) -> bool:
        """Whether the chat template reads the clock, as that of Llama 3.2 does."""
        return "strftime_now" in str(self._tokenizer.chat_template)

    def prompt(self, messages: Messages) -> list[int]:
        """Returns the tokens that a server would give to the model."""
        return self._encode(self._format(messages, add_generation_prompt=True))

    def example(self, messages: Messages, answer: str) -> Example:
        """Tokenizes the answer apart from the prompt, which is how the model will write it."""
        return Example(self.prompt(messages), [*self._encode(answer), self.end_of_turn()])

    def end_of_turn(self) -> int:
        """Returns the token with which the chat template ends an answer."""
        if not hasattr(self, "_end_of_turn"):
            marker = "The answer"
            turns = [{"role": "user", "content": "?"}, {"role": "assistant", "content": marker}]
            ending = self._encode(self._format(turns).rpartition(marker)[2])
            ends = [token for token in ending if token in self._special_ids]
            self._end_of_turn: int = ends[0] if ends else self._tokenizer.eos_token_id
        return self._end_of_turn

    def has_special_token(self, text: str) -> bool:
        """Whether a text contains one of the model's control tokens."""
        return not self._special_ids.isdisjoint(self._encode(text))

    def decode(self, tokens: Sequence[int]) -> str:
        """Returns the text of an answer's tokens."""
        options = {"skip_special_tokens": True, "clean_up_tokenization_spaces": False}
        return str(self._tokenizer.decode(tokens, **options))

    def _format(self, messages: Messages, **options: bool) -> str:
        try:
            return str(self._tokenizer.apply_chat_template([*messages], tokenize=False, **options))
        except Exception as error:  # a template can raise anything
            raise BadInput(
                f"the chat template of {self._base} failed: {summarize_error(error)}",
                "Some models do not accept a system message.",
            ) from error

    def _encode(self, text: str) -> list[int]:
        return list(self._tokenizer.encode(text, add_special_tokens=False))


def write_examples(path: Path, examples: Sequence[Example]) -> Path:
    """Writes examples as a trainer's matrix, so that they reach other nodes as any rows do.

    A row has the tokens, which 32-bit floats hold exactly. Its label is the prompt's length.
    """
    matrix = np.full((len(examples), max(e.length for e in examples)), _PADDING, np.float32)
    for row, example in zip(matrix, examples, strict=True):
        row[: example.length] = example.prompt + example.answer
    lengths = np.array([len(example.prompt) for example in examples], np.float64)
    return write_split(path, Split(pa.table({}), matrix, lengths))


def read_examples(path: Path) -> list[Example]:
    """Reads all examples that ``write_examples`` wrote."""
    examples = []
    for part in read_parts(path, 0, 1):
        for row, length in zip(part.matrix, map(int, part.label), strict=True):
            tokens = row[row != _PADDING].astype(np.int64).tolist()
            examples.append(Example(tokens[:length], tokens[length:]))
    return examples
