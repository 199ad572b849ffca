"""Supervised fine-tuning of a LoRA adapter. A round is one step of the optimizer."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from typing import Any

import numpy as np
import peft
import safetensors.torch
import torch

from tondo.training.errors import TrainingError
from tondo.training.language.network import AdaptedModel
from tondo.training.language.settings import FRAMEWORK, language_settings
from tondo.training.language.tokens import Example, read_examples
from tondo.training.package.devices import CPU, training_refusal
from tondo.training.trainers.port import FittedModel, TrainingJob
from tondo.training.trainers.resumable import (
    Checkpoint,
    LoadedRows,
    ResumableTrainer,
    UrgencyCheck,
    best_round,
    never_urgent,
    should_stop,
)

_WARMUP_FRACTION = 0.05
_MAX_GRADIENT_NORM = 1.0
_MOMENTS = ("exp_avg", "exp_avg_sq")


class LanguageTrainer(ResumableTrainer):
    """Every worker has all examples, and takes its share of each batch.

    The validation loss is measured every ``report_every`` rounds, and the best adapter is kept.
    """

    def select_device(self, parameters: Mapping[str, Any]) -> str:
        if self.device != CPU and not torch.cuda.is_available():
            raise training_refusal(
                "PyTorch cannot find one", "Check the driver, and that PyTorch is a CUDA build."
            )
        return self.device

    def load_rows(self, job: TrainingJob, shard: int = 0, shards: int = 1) -> LoadedRows:
        self.select_device(job.parameters)
        self._shard = slice(shard, None, shards)
        return LoadedRows(read_examples(job.train), read_examples(job.validate), False)

    def train(
        self,
        rows: LoadedRows,
        job: TrainingJob,
        start: Checkpoint,
        save: Callable[[Checkpoint], None],
        is_urgent: UrgencyCheck = never_urgent,
    ) -> Checkpoint:
        torch.set_num_threads(job.threads)
        settings = language_settings(job.name, job.parameters)
        model = AdaptedModel(settings.base, settings.rank, settings.alpha, self.device, job.seed)
        optimizer = torch.optim.AdamW(
            model.parameters.values(), weight_decay=settings.weight_decay, foreach=True
        )
        best = _restore(model, optimizer, start) if start.rounds else {}
        checkpoint, curve = start, list(start.curve.get(str(job.metric), ()))
        for step in range(start.rounds + 1, job.rounds + 1):
            if should_stop(checkpoint, job):
                break
            indexes = batch_indexes(len(rows.train), settings.batch_size, job.seed, step)
            optimizer.param_groups[0]["lr"] = settings.learning_rate * _schedule(step, job.rounds)
            self._step(model, optimizer, [rows.train[index] for index in indexes])
            is_due = step % job.report_every == 0 or step == job.rounds
            if is_due:
                curve.append(self._validate(model, rows.validate, job))
                if best_round(curve, job.metric) == len(curve) - 1:
                    best = {name: p.detach().cpu().clone() for name, p in model.parameters.items()}
            if is_urgent(step) or is_due:
                curves = {str(job.metric): tuple(curve)} if curve else {}
                save(checkpoint := Checkpoint(_serialize(model, optimizer, best), step, curves))
        return checkpoint

    def finish(
        self, job: TrainingJob, last: Checkpoint, seconds: float, attempts: int = 1
    ) -> FittedModel:
        best = _part(safetensors.torch.load(last.model), "best")
        steps = min(
            (best_round(last.curve[str(job.metric)], job.metric) + 1) * job.report_every, job.rounds
        )
        weights = safetensors.torch.save(best)
        return FittedModel(
            weights, steps, last.curve, seconds, FRAMEWORK, peft.__version__, attempts
        )

    def _step(self, model: AdaptedModel, optimizer: Any, batch: Sequence[Example]) -> None:
        token_count = sum(len(example.answer) for example in batch)
        optimizer.zero_grad()
        with torch.enable_grad():  # a notebook that trains locally may have turned them off
            for losses in model.losses(batch[self._shard]):
                (losses.sum() / token_count).backward()
        parameters = [*model.parameters.values()]
        for parameter in parameters:
            if parameter.grad is None:  # this worker's share is empty, or an expert was not used
                parameter.grad = torch.zeros_like(parameter)
        if self._shard.step > 1:
            gradients = [parameter.grad for parameter in parameters]
            total = torch.nn.utils.parameters_to_vector(gradients)
            torch.distributed.all_reduce(total)
            torch.nn.utils.vector_to_parameters(total, gradients)
        torch.nn.utils.clip_grad_norm_(parameters, _MAX_GRADIENT_NORM, foreach=True)
        optimizer.step()

    def _validate(
        self, model: AdaptedModel, examples: Sequence[Example], job: TrainingJob
    ) -> float:
        total = torch.tensor(sum(model.score(examples[self._shard])), device=self.device).double()
        if self._shard.step > 1:
            torch.distributed.all_reduce(total)
        if not math.isfinite(total):
            raise TrainingError(f"{job.name}: the loss is {total.item()}", "Lower learning_rate.")
        return float(total) / sum(len(example.answer) for example in examples)


def batch_indexes(rows: int, batch_size: int, seed: int, step: int) -> list[int]:
    """Returns the rows of a step, counted from 1. Each epoch has all rows once, in a new order."""
    positions = range((step - 1) * batch_size, step * batch_size)
    return [int(_epoch_order(rows, seed, at // rows)[at % rows]) for at in positions]


@lru_cache(2)
def _epoch_order(rows: int, seed: int, epoch: int) -> Any:
    return np.random.default_rng([seed % 2**64, epoch]).permutation(rows)


def _schedule(step: int, steps: int) -> float:
    """Rises to 1 during the first steps, and then falls linearly."""
    warmup = math.ceil(_WARMUP_FRACTION * steps)
    return min(step / warmup, (steps + 1 - step) / (steps + 1 - warmup))


def _serialize(model: AdaptedModel, optimizer: Any, best: Mapping[str, Any]) -> bytes:
    tensors = {f"best/{name}": weights for name, weights in best.items()}
    for name, parameter in model.parameters.items():
        tensors[f"weights/{name}"] = parameter.detach().cpu()
        tensors |= {f"{each}/{name}": optimizer.state[parameter][each].cpu() for each in _MOMENTS}
    return bytes(safetensors.torch.save(tensors))


def _restore(model: AdaptedModel, optimizer: Any, checkpoint: Checkpoint) -> dict[str, Any]:
    """Loads a checkpoint, and returns its best weights."""
    tensors = safetensors.torch.load(checkpoint.model)
    model.load(_part(tensors, "weights"))
    for name, parameter in model.parameters.items():
        moments = {each: tensors[f"{each}/{name}"].to(parameter, copy=True) for each in _MOMENTS}
        optimizer.state[parameter] = {"step": torch.tensor(float(checkpoint.rounds)), **moments}
    return _part(tensors, "best")


def _part(tensors: Mapping[str, Any], part: str) -> dict[str, Any]:
    prefix = f"{part}/"
    return {n.removeprefix(prefix): tensor for n, tensor in tensors.items() if n.startswith(prefix)}
