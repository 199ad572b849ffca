"""A base model with a LoRA adapter, in PyTorch."""

from __future__ import annotations

import inspect
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any

import peft
import torch
import transformers

from tondo.features.errors import BadInput
from tondo.training.language.tokens import Example, pretrained_options
from tondo.training.package.devices import CPU
from tondo.training.package.reasons import summarize_error

_BATCH_TOKENS = 4_096
"""The tokens of one pass, with padding. Larger batches take several, to bound the memory."""
_IGNORED = -100


class AdaptedModel:
    """Only the adapter can be trained. It starts without any effect, and as ``seed`` decides."""

    def __init__(self, base: str, rank: int, alpha: float, device: str, seed: int = 0) -> None:
        transformers.logging.disable_progress_bar()
        is_half = device != CPU and torch.cuda.is_bf16_supported()
        try:
            network = transformers.AutoModelForCausalLM.from_pretrained(
                **pretrained_options(base),
                use_safetensors=True,
                dtype=torch.bfloat16 if is_half else torch.float32,
            )
        except (OSError, ValueError) as error:
            raise BadInput(f"cannot load {base}: {summarize_error(error)}") from error
        self._can_skip_logits = "logits_to_keep" in inspect.signature(network.forward).parameters
        torch.manual_seed(seed)
        config = peft.LoraConfig(
            task_type="CAUSAL_LM", r=rank, lora_alpha=alpha, target_modules="all-linear"
        )
        # Without dropout, a step depends only on the weights and the batch, and resuming is exact.
        self._network = peft.get_peft_model(network, config).to(device).eval()
        self._device = device
        self.parameters: dict[str, Any] = {
            name.replace(".default.", "."): parameter
            for name, parameter in self._network.named_parameters()
            if parameter.requires_grad
        }

    def load(self, weights: Mapping[str, Any]) -> None:
        """Replaces the adapter's weights, which are named as in ``peft``'s files."""
        with torch.no_grad():
            for name, parameter in self.parameters.items():
                parameter.copy_(weights[name])

    def without_adapter(self) -> AbstractContextManager[None]:
        """Within it, the model is the base model."""
        manager: AbstractContextManager[None] = self._network.disable_adapter()
        return manager

    def losses(self, examples: Sequence[Example]) -> Iterator[Any]:
        """Yields, pass by pass, each answer's negative log-likelihood in nats."""
        for batch in _passes(examples, [example.length for example in examples]):
            width = max(example.length for example in batch)
            inputs = torch.zeros((len(batch), width), dtype=torch.long)
            targets = torch.full_like(inputs, _IGNORED)
            for row, (prompt, answer) in enumerate(batch):
                inputs[row, : len(prompt) + len(answer)] = torch.tensor(prompt + answer)
                targets[row, len(prompt) : len(prompt) + len(answer)] = torch.tensor(answer)
            # The padding comes last, where no real token attends to it. So it needs no mask.
            kept = width - min(len(example.prompt) for example in batch)
            options = {"logits_to_keep": kept} if self._can_skip_logits else {}
            output = self._network(inputs[:, :-1].to(self._device), use_cache=False, **options)
            logits, targets = output.logits[:, -kept:], targets[:, -kept:].to(self._device)
            is_answer = targets != _IGNORED
            token_losses = torch.nn.functional.cross_entropy(
                logits[is_answer].float(), targets[is_answer], reduction="none"
            )
            yield torch.stack(
                [each.sum() for each in token_losses.split(is_answer.sum(1).tolist())]
            )

    def score(self, examples: Sequence[Example]) -> list[float]:
        """Returns each answer's negative log-likelihood."""
        with torch.no_grad():
            return [loss for losses in self.losses(examples) for loss in losses.tolist()]

    def generate(self, prompts: Sequence[list[int]], end: int, limit: int) -> list[list[int]]:
        """Continues each prompt with its most likely tokens, until ``end`` or ``limit`` tokens."""
        answers = []
        # A model's own settings could add sampling or penalties.
        self._network.get_base_model().generation_config = transformers.GenerationConfig()
        for batch in _passes(prompts, [len(prompt) + limit for prompt in prompts]):
            width = max(map(len, batch))
            inputs = torch.tensor([[end] * (width - len(each)) + each for each in batch])
            mask = torch.tensor([[0] * (width - len(each)) + [1] * len(each) for each in batch])
            with torch.no_grad():
                outputs = self._network.generate(
                    input_ids=inputs.to(self._device),
                    attention_mask=mask.to(self._device),
                    do_sample=False,
                    max_new_tokens=limit,
                    eos_token_id=end,
                    pad_token_id=end,
                )
            for tokens in outputs[:, width:].tolist():
                answers.append(tokens[: tokens.index(end) + 1] if end in tokens else tokens)
        return answers


def _passes(items: Sequence[Any], lengths: Sequence[int]) -> Iterator[Sequence[Any]]:
    start, width = 0, 0
    for index, length in enumerate(lengths):
        if index > start and (index + 1 - start) * max(width, length) > _BATCH_TOKENS:
            yield items[start:index]
            start, width = index, 0
        width = max(width, length)
    if items:
        yield items[start:]
