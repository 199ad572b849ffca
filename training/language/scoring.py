"""Scores held-out answers, and writes answers, with an adapter and with its base model."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass

from tondo.training.language.tokens import Example


@dataclass(frozen=True, slots=True, kw_only=True)
class ScoringJob:
    """An adapter's weights, and the test rows in its base model's tokens.

    Answers are written for the rows in ``generated``, with up to ``limit`` tokens.
    """

    base: str
    rank: int
    alpha: float
    weights: bytes
    examples: Sequence[Example]
    generated: Sequence[int]
    limit: int
    threads: int
    includes_base: bool = False


@dataclass(frozen=True, slots=True)
class Scores:
    """The negative log-likelihood of every expected answer, and the tokens of the written ones."""

    losses: Sequence[float]
    answers: Sequence[Sequence[int]]


def score_adapter(job: ScoringJob, device: str) -> list[Scores]:
    """Returns the adapter's scores, followed by the base model's if the job includes it."""
    import safetensors.torch
    import torch

    from tondo.training.language.network import AdaptedModel

    torch.set_num_threads(job.threads)
    model = AdaptedModel(job.base, job.rank, job.alpha, device)
    model.load(safetensors.torch.load(job.weights))
    prompts, end = [job.examples[row].prompt for row in job.generated], job.examples[0].answer[-1]
    scores = []
    for is_base in (False, True)[: 1 + job.includes_base]:
        with model.without_adapter() if is_base else nullcontext():
            scores.append(
                Scores(model.score(job.examples), model.generate(prompts, end, job.limit))
            )
    return scores
