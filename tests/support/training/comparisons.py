"""Builds batches for replay's comparison."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.app.times import parse_time
from tondo.features.durations import MINUTE
from tondo.training.comparison.accumulator import Comparison
from tondo.training.comparison.batch import Answers, ComparedBatch, ComparisonSettings
from tondo.training.comparison.results import ReplayComparison
from tondo.training.package.answer import PROBABILITY, Answer

START = parse_time("2024-03-01Z")


def build_batch(
    before: Any,
    after: Any,
    *,
    answers: Sequence[Answer] = (PROBABILITY,),
    fields: Mapping[str, Any] | None = None,
    features: Sequence[Mapping[str, Any]] = ({},),
    outcomes: Any = None,
    trained_on: Any = None,
    request_rows: int = 1,
) -> ComparedBatch:
    """Builds one request every ten minutes. A single answer or feature table serves both sides."""
    requests, rows = np.divmod(np.arange(len(before)), request_rows)
    log = {
        "request_id": pa.array([f"req{number}" for number in requests], pa.string()),
        "row": rows,
        "at": pa.array(START + requests * 10 * MINUTE, pa.timestamp("us", "UTC")),
    }
    return ComparedBatch(
        pa.table(log),
        pa.table(fields or {}),
        Answers(answers[0], np.asarray(before, float), pa.table(features[0])),
        Answers(answers[-1], np.asarray(after, float), pa.table(features[-1])),
        None if outcomes is None else pa.chunked_array([pa.array(outcomes)]),
        None if trained_on is None else np.asarray(trained_on, bool),
    )


def compare(batch: ComparedBatch, cuts: Sequence[int] = (), **settings: Any) -> ReplayComparison:
    """Compares a batch after splitting it at the given rows."""
    comparison = Comparison(ComparisonSettings(**settings))
    for start, end in pairwise([0, *sorted(cuts), len(batch)]):
        comparison.add(batch.slice(start, end))
    return comparison.result()
