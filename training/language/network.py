"""A base model with a LoRA adapter, in PyTorch."""

from __future__ import annotations

import inspect
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any

import peft
import torch
import transformers
from torch.utils.checkpoint import checkpoint

from tondo.features.errors import BadInput
from tondo.training.language.tokens import Example, pretrained_options
from tondo.training.package.devices import CPU
from tondo.training.package.reasons import summarize_error

_BATCH_TOKENS = 4_096
"""The tokens of one pass, with padding. Larger batches take several, to bound the memory."""
_MAX_ACTIVATION_BYTES = 2 << 30
"""A pass that would keep more for its gradients uses gradient checkpointing, which is slower."""
_BYTES_PER_UNIT, _BYTES_PER_LOGIT = 80, 12
"""Roughly what a token needs without it: per hidden unit of each layer, and per logit."""
_LOSS_CHUNK_TOKENS = 256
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
        self._layers = [
            module
            for module in network.modules()
            if isinstance(module, transformers.GradientCheckpointingLayer)
        ]
        vocabulary_size, hidden_size = network.get_input_embeddings().weight.shape
        self._bytes_per_token = (
            len(self._layers) * hidden_size * _BYTES_PER_UNIT + vocabulary_size * _BYTES_PER_LOGIT
        )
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
            yield self._run_pass(inputs[:, :-1], targets[:, -kept:].to(self._device))

    def _run_pass(self, inputs: Any, targets: Any) -> Any:
        """Returns each row's loss. ``targets`` are those of the last positions."""
        is_large = inputs.numel() * self._bytes_per_token > _MAX_ACTIVATION_BYTES
        recomputes = is_large and torch.is_grad_enabled()
        kept, is_answer = targets.shape[1], targets != _IGNORED
        options = {"logits_to_keep": kept} if self._can_skip_logits else {}
        with _checkpointing(self._layers if recomputes else ()):
            logits = self._network(inputs.to(self._device), use_cache=False, **options).logits
        logits, targets = logits[:, -kept:][is_answer], targets[is_answer]
        # With a large vocabulary, all logits at once would take several GB as 32-bit floats.
        loss = _checkpointed(_token_losses) if recomputes else _token_losses
        chunks = map(loss, logits.split(_LOSS_CHUNK_TOKENS), targets.split(_LOSS_CHUNK_TOKENS))
        rows = torch.cat([*chunks]).split(is_answer.sum(1).tolist())
        return torch.stack([row.sum() for row in rows])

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


def _token_losses(logits: Any, targets: Any) -> Any:
    return torch.nn.functional.cross_entropy(logits.float(), targets, reduction="none")


def _checkpointed(function: Any) -> Any:
    """Returns a function that keeps only its inputs, and runs again in the backward pass."""
    return partial(checkpoint, function, use_reentrant=False)


@contextmanager
def _checkpointing(layers: Sequence[Any]) -> Iterator[None]:
    """The switch in ``transformers`` works only in training mode, which also enables dropout."""
    for layer in layers:
        layer.forward = _checkpointed(layer.forward)
    try:
        yield
    finally:
        for layer in layers:
            del layer.forward


def _passes(items: Sequence[Any], lengths: Sequence[int]) -> Iterator[Sequence[Any]]:
    start, width = 0, 0
    for index, length in enumerate(lengths):
        if index > start and (index + 1 - start) * max(width, length) > _BATCH_TOKENS:
            yield items[start:index]
            start, width = index, 0
        width = max(width, length)
    if items:
        yield items[start:]
