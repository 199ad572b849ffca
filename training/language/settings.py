"""The parameters of a fine-tuning. Imports no training libraries."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any

from tondo.features.errors import BadInput
from tondo.training.trainers.settings import check_parameters

FRAMEWORK = "language"
_MAX_RANK = 64
"""vLLM reserves memory for the largest rank when it starts."""


@dataclass(frozen=True, slots=True)
class LanguageSettings:
    """A model's ``parameters``.

    Attributes:
        base: ``OWNER/NAME[@REVISION]`` on Hugging Face, or a folder.
        prompt: The user's message, with ``{{name}}`` for keys, request fields and features.
        system: A system message before it, with the same placeholders.
        epochs: If positive, it replaces ``rounds``, which counts the optimizer's steps.
        max_tokens: The limit for a prompt with its answer. Longer rows are refused.
        generated_rows: The number of test rows that are answered in full, which is slow.
    """

    base: str = ""
    prompt: str = ""
    system: str = ""
    rank: int = 16
    alpha: float = 32.0
    learning_rate: float = 2e-4
    weight_decay: float = 0.0
    batch_size: int = 8
    epochs: float = 0.0
    max_tokens: int = 2_048
    generated_rows: int = 100


def language_settings(family: str, parameters: Mapping[str, Any]) -> LanguageSettings:
    """Merges parameters with the defaults. Raises BadInput for an invalid one."""
    defaults = asdict(LanguageSettings())
    settings = LanguageSettings(**check_parameters(family, "language model", parameters, defaults))
    if not (settings.base and settings.prompt):
        raise BadInput(
            f"{family} needs a base model and a prompt",
            'Add parameters={"base": "HuggingFaceTB/SmolLM2-135M-Instruct", "prompt": "{{text}}"}.',
        )
    if settings.rank > _MAX_RANK:
        raise BadInput(f"{family}: rank={settings.rank} is too large", f"Use up to {_MAX_RANK}.")
    return settings
