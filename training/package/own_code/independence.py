"""Checks that a row's prediction does not depend on the other rows in its batch.

Training evaluates large batches, while a replica passes single rows or merges several requests. A
batch-dependent prediction would differ between the two.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import numpy as np
import numpy.typing as npt

from tondo.features.errors import BadInput
from tondo.training.package.arrays import Floats, Ints, Matrix
from tondo.training.package.own_code.process import CodeFailed, ProcessEnded
from tondo.training.package.runtimes.port import Runtime

_PROBE_BATCH_ROWS, _SINGLE_ROW_PROBES, _MAX_MISSING_COLUMNS = 24, 4, 16
_TOLERANCE = 1e-4
"""The tolerance for float32 rounding, which varies with the batch size."""
_INDEPENDENCE_HINT = (
    "Each prediction must depend only on its own row. Compute means, ranks and category codes "
    "during training, and restore them in load()."
)
_ORDER_HINT = (
    "Return predictions in input order, or as a Series with the input's index. Note that "
    "reset_index, merge and to_numpy drop the index."
)


def check_independence(runtime: Runtime, rows: Matrix, scores: Floats) -> None:
    """Raises BadInput if ``scores`` change when the rows are reordered or batched differently."""
    if not scores_match(runtime.predict(rows), scores).all():
        raise BadInput(
            "the model returns different predictions when called again with the same rows",
            "Do not keep state between predict calls, and turn off randomness such as dropout.",
        )
    for scenario, indexes, hint in _alternative_batches(rows):
        _check_scores_unchanged(scenario, runtime.predict(rows[indexes]), scores[indexes], hint)
    # Missing values are often imputed from other rows, and the samples may have none. Code that
    # raises on missing values fails visibly, so it is not rejected here.
    with suppress(CodeFailed, ProcessEnded):
        incomplete_rows = _with_missing_values(rows)
        batch_scores = runtime.predict(np.concatenate([incomplete_rows, rows[:_PROBE_BATCH_ROWS]]))
        for index in range(len(incomplete_rows)):
            span = slice(index, index + 1)
            scenario = "when a row with a missing value is scored alone"
            _check_scores_unchanged(
                scenario,
                runtime.predict(incomplete_rows[span]),
                batch_scores[span],
                _INDEPENDENCE_HINT,
            )


def _alternative_batches(rows: Matrix) -> Iterator[tuple[str, Ints, str]]:
    """Yields alternative batches of the rows as (description, indexes, failure hint)."""
    shuffled_indexes = np.random.default_rng(0).permutation(len(rows))
    yield "when the rows are shuffled", shuffled_indexes, _ORDER_HINT
    for index in shuffled_indexes[:_SINGLE_ROW_PROBES]:
        yield "when the row is scored alone", np.array([index]), _INDEPENDENCE_HINT
    yield (
        "when the row is scored with different rows",
        shuffled_indexes[-_PROBE_BATCH_ROWS:],
        _INDEPENDENCE_HINT,
    )
    yield (
        "when rows are repeated",
        np.tile(shuffled_indexes[:_SINGLE_ROW_PROBES], 2),
        _INDEPENDENCE_HINT,
    )


def _with_missing_values(rows: Matrix) -> Matrix:
    """Builds test rows that each have a missing value in a different column."""
    count = min(rows.shape[1], _MAX_MISSING_COLUMNS)
    incomplete_rows: Matrix = rows[np.arange(count) % len(rows)]
    incomplete_rows[np.arange(count), np.arange(count)] = None
    return incomplete_rows


def _check_scores_unchanged(scenario: str, scores: Floats, expected: Floats, hint: str) -> None:
    mismatches = ~scores_match(scores, expected)
    if mismatches.any():
        raise BadInput(
            f"the model's prediction for a row depends on its batch: {expected[mismatches][0]:.4g} "
            f"becomes {scores[mismatches][0]:.4g} {scenario}",
            hint,
        )


def scores_match(scores: Floats, expected: Floats) -> npt.NDArray[np.bool_]:
    """Returns a mask of the scores that match ``expected`` within rounding error."""
    size = np.abs(expected[np.isfinite(expected)]).max(initial=0.0)
    return np.asarray(np.isclose(scores, expected, _TOLERANCE, _TOLERANCE * size, equal_nan=True))
