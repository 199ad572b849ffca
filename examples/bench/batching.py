"""Measures a text model's throughput and lone latency with and without batching."""

from __future__ import annotations

import statistics
from collections.abc import Mapping, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import numpy as np
import orjson
import pyarrow as pa

from tondo.app.installation.home import Home
from tondo.examples.bench.load import SEED, LoadTarget, measure_peak_throughput, run_closed_loop
from tondo.examples.bench.report import Json, run_in_new_process
from tondo.examples.bench.synthetic_replicas import run_replica
from tondo.features import FeatureService, Library, RequestView, col, resolve
from tondo.features.durations import SECOND
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState, save_state
from tondo.training.package import PackageContent, compile_table, write_package
from tondo.training.package.columns import token_columns

_CONNECTIONS, _LONE_SECONDS = 32, 1.0
_TOKEN_RANGES = ((4, 12), (8, 32))
_WORDS = [f"word{number}" for number in range(1_000)]
_NETWORK: Mapping[str, Any] = {
    "columns": 64,
    "words": len(_WORDS),
    "width": 384,
    "heads": 12,
    "inner": 1_536,
    "layers": 6,
    "tuned": 1,
}
"""The layers of all-MiniLM-L6-v2. Random weights are as fast as real ones, and need no download."""


def measure_batching(folder: Path, requests: int = 256, rounds: int = 3) -> Json:
    """Returns ``values`` and ``ratios`` (with ÷ without batching) for short and longer texts.

    Each figure is the median of alternating rounds. Both parts are empty without PyTorch.
    """
    values, ratios = Json(), Json()
    if find_spec("torch") is None:
        return {"values": values, "ratios": ratios}
    run_in_new_process(write_text_installation, folder)
    with (
        run_replica(folder) as batched_url,
        run_replica(folder, TONDO_SERVING_BATCH_MS="0") as unbatched_url,
    ):
        for shortest, longest in _TOKEN_RANGES:
            texts = _random_texts(shortest, longest, requests)
            bodies = [orjson.dumps({"request": {"text": text}}) for text in texts]
            batched_rounds, unbatched_rounds = [], []
            for _ in range(rounds):
                batched_rounds.append(_measure_round(batched_url, bodies))
                unbatched_rounds.append(_measure_round(unbatched_url, bodies))
            batched, unbatched = _summarize(batched_rounds), _summarize(unbatched_rounds)
            name = f"text_{shortest}_to_{longest}_tokens"
            values |= {f"{name}_batched": batched, f"{name}_unbatched": unbatched}
            for figure in ("requests_per_s", "lone_p50_us"):
                ratios[f"{name}_{figure}_vs_unbatched"] = batched[figure] / unbatched[figure]
    return {"values": values, "ratios": ratios}


def _measure_round(url: str, bodies: Sequence[bytes]) -> Json:
    endpoint, median_body = (
        f"{url}/v1/models/text/predict",
        sorted(bodies, key=len)[len(bodies) // 2],
    )
    lone = run_closed_loop(LoadTarget(endpoint, [median_body]), 1, _LONE_SECONDS)
    peak = measure_peak_throughput(LoadTarget(endpoint, bodies), len(bodies), _CONNECTIONS)
    return {
        # Rejections are fast, and must not count as throughput.
        "requests_per_s": peak["requests_per_s"] * (1 - peak["errors"] / peak["requests"]),
        "lone_p50_us": lone["p50_us"],
        "errors": lone["errors"] + peak["errors"],
    }


def _summarize(rounds: Sequence[Json]) -> Json:
    medians = {name: statistics.median(stats[name] for stats in rounds) for name in rounds[0]}
    return medians | {"errors": sum(stats["errors"] for stats in rounds)}


def _random_texts(shortest: int, longest: int, count: int) -> list[str]:
    rng = np.random.default_rng(SEED)
    lengths = rng.integers(shortest, longest + 1, count)
    return [" ".join(rng.choice(_WORDS, length)) for length in lengths]


def write_text_installation(folder: Path) -> None:
    """Writes a home that serves the model ``text``, for which each word is one token."""
    import torch
    from safetensors.torch import save

    from tondo.training.package.runtimes.transformer import TextNetwork
    from tondo.training.package.structure.tensors import Architecture

    torch.manual_seed(SEED)
    view = RequestView("message", request={"text": str}, features={"text": col("text")})
    plan = resolve(Library.from_definitions([view, FeatureService("texts", [view])]), "texts")
    vocabulary = {word: index for index, word in enumerate(_WORDS)}
    tokenizer = {
        "pre_tokenizer": {"type": "Whitespace"},
        "model": {"type": "WordLevel", "vocab": vocabulary, "unk_token": _WORDS[0]},
    }
    columns = token_columns(plan, None, orjson.dumps(tokenizer).decode(), _NETWORK["columns"])
    samples = pa.table({"message__text": _random_texts(4, 12, 8)})
    content = PackageContent(
        family="bench.text",
        plan=plan,
        columns=columns,
        model=save(TextNetwork(**_NETWORK).state_dict(), Architecture("text", _NETWORK).metadata()),
        objective="binary:logistic",
        samples=samples,
        reference={},
        score_rows=compile_table(plan, columns)(samples),
        primary_metric="auc",
        framework="torch",
    )
    package = write_package(folder / "package", content)
    model = DesiredModel("text", 1, str(package.path), package.digest, tier=1)
    # Tier 1 and a long deadline minimize the load that the replica without batching sheds.
    policy = ServingPolicy("text", tier=1, deadline_us=30 * SECOND)
    save_state(Home(folder).serving_state, DesiredState((model,), (), 1, (policy,)))
