"""Compares Tondo's trainer of language models with a plain ``peft`` loop on the same batches."""

from __future__ import annotations

import os
import random
import time
from collections.abc import Sequence
from pathlib import Path

import peft
import torch
import transformers

from tondo.examples.bench.report import Json
from tondo.training.language.settings import LanguageSettings
from tondo.training.language.tokens import (
    ChatTokenizer,
    Example,
    pretrained_options,
    write_examples,
)
from tondo.training.language.trainer import LanguageTrainer, batch_indexes
from tondo.training.trainers.port import TrainingJob

_WORDS = ("parcel", "invoice", "late", "refund", "where", "is", "my", "order", "please", "help")
_SETTINGS = LanguageSettings(batch_size=4)
_CHECKPOINT_STEPS, _IGNORED = 25, -100


def measure_fine_tuning(base: str, folder: Path, steps: int, seed: int) -> Json:
    """Times both from loading the model to the last step. Only Tondo validates and checkpoints."""
    rng, tokenizer = random.Random(seed), ChatTokenizer(base)

    def text(words: int) -> str:
        return " ".join(rng.choices(_WORDS, k=rng.randrange(words, 2 * words)))

    examples = [
        tokenizer.example([{"role": "user", "content": text(15)}], text(15))
        for _ in range(steps * _SETTINGS.batch_size)
    ]
    job = TrainingJob(
        name="bench",
        train=write_examples(folder / "train.parquet", examples),
        validate=write_examples(folder / "validate.parquet", examples[: len(examples) // 10 + 1]),
        parameters={"base": base, "prompt": "-", "batch_size": _SETTINGS.batch_size},
        rounds=steps,
        early_stopping=0,
        report_every=_CHECKPOINT_STEPS,
        seed=seed,
        metric="logloss",
        threads=os.cpu_count() or 1,
    )
    batches = [
        [examples[row] for row in batch_indexes(len(examples), _SETTINGS.batch_size, seed, step)]
        for step in range(1, steps + 1)
    ]
    torch.set_num_threads(job.threads)
    _train_plainly(base, batches[:1])  # the first run also pays for imports
    start = time.perf_counter()
    LanguageTrainer().fit(job, lambda _: None)
    middle = time.perf_counter()
    _train_plainly(base, batches)
    tokens = sum(example.length for example in examples)
    return {
        "training_tokens_per_s": round(tokens / (middle - start), 1),
        "peft_tokens_per_s": round(tokens / (time.perf_counter() - middle), 1),
    }


def _train_plainly(base: str, batches: Sequence[Sequence[Example]]) -> None:
    transformers.logging.disable_progress_bar()
    network = transformers.AutoModelForCausalLM.from_pretrained(
        **pretrained_options(base), dtype=torch.float32
    )
    config = peft.LoraConfig(
        r=_SETTINGS.rank, lora_alpha=_SETTINGS.alpha, target_modules="all-linear"
    )
    model = peft.get_peft_model(network, config)
    weights = [parameter for parameter in model.parameters() if parameter.requires_grad]
    optimizer = torch.optim.AdamW(weights, lr=_SETTINGS.learning_rate)
    for batch in batches:
        width = max(example.length for example in batch)
        inputs = [e.prompt + e.answer + [0] * (width - e.length) for e in batch]
        labels = [
            [_IGNORED] * len(e.prompt) + e.answer + [_IGNORED] * (width - e.length) for e in batch
        ]
        optimizer.zero_grad()
        model(torch.tensor(inputs), labels=torch.tensor(labels), use_cache=False).loss.backward()
        optimizer.step()
