"""Compares the champion's ten products with those of ``implicit`` and of two simple rules.

All get the same households, dates, catalog and earlier purchases. Each rival's settings are chosen
on the champion's validation weeks, and it is fitted again for every date.

Usage: ``python -m tondo.examples.recommendations.compare FILE``
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from implicit.cpu.als import AlternatingLeastSquares
from scipy.sparse import csr_matrix
from threadpoolctl import threadpool_limits  # type: ignore[import-untyped]

import tondo
from tondo.features.durations import DAY

MODEL, K, WEEK = "grocer.top@champion", 10, 7 * DAY
HALF_LIVES = (3, 7, 28, 56, 112, 224, np.inf)
Scorer = Callable[..., Any]
"""Takes the purchases, a time and settings, and returns a matrix of households by products."""


class Purchases:
    """The purchases as matrices of households by products. Times are in UTC µs."""

    def __init__(self, path: Path) -> None:
        table = pq.read_table(path)
        self.households, self._rows = np.unique(table["household_id"], return_inverse=True)
        self.products, self._columns = np.unique(table["product_id"], return_inverse=True)
        self._times = table["bought_at"].cast(pa.int64()).to_numpy()

    def counts(self, start: int, end: int, half_life: float = np.inf) -> Any:
        """Counts the purchases of a period. Their weight halves every ``half_life`` days."""
        mask = (start <= self._times) & (self._times < end)
        weights = 0.5 ** ((end - self._times[mask]) / DAY / half_life)
        counts = np.zeros((len(self.households), len(self.products)))
        np.add.at(counts, (self._rows[mask], self._columns[mask]), weights)
        return counts

    def recalls(self, scorer: Scorer, times: Sequence[int], *settings: float) -> Any:
        """Returns the recall by time and household, or NaN if it is inactive or buys nothing."""
        recalls = np.full((len(times), len(self.households)), np.nan)
        for row, time in zip(recalls, times, strict=True):
            is_sold = self.counts(time - 12 * WEEK, time).any(0)
            scores = np.where(is_sold, scorer(self, time, *settings), -np.inf)
            bought = self.counts(time, time + WEEK) > 0
            hits = np.take_along_axis(bought, np.argsort(-scores, kind="stable")[:, :K], 1)
            is_scored = self.counts(time - 4 * WEEK, time).any(1) & bought.any(1)
            np.divide(hits.sum(1), bought.sum(1), out=row, where=is_scored)
        return recalls


def champion(purchases: Purchases, time: int) -> Any:
    """Scores products by their ranks in a batch prediction."""
    best = tondo.open().predict_rows(MODEL, at=f"{np.datetime64(time, 'us')}Z", k=K)
    rows = purchases.households.searchsorted(best["household_id"])
    scores = np.zeros((len(purchases.households), len(purchases.products)))
    scores[rows, purchases.products.searchsorted(best["product_id"])] = 1 / best["rank"].to_numpy()
    return scores


def popular(purchases: Purchases, time: int, half_life: float) -> Any:
    """Scores products by everyone's purchases."""
    counts = purchases.counts(0, time, half_life)
    return np.broadcast_to(counts.sum(0), counts.shape)


def most_bought(purchases: Purchases, time: int, half_life: float) -> Any:
    """Scores products by the household's own purchases, and then by everyone's."""
    return purchases.counts(0, time, half_life) + 1e-9 * popular(purchases, time, half_life)


def als(
    purchases: Purchases,
    time: int,
    regularization: float,
    alpha: float,
    half_life: float,
    factors: int,
) -> Any:
    """Scores products by matrix factorization, without excluding those already bought."""
    confidence = csr_matrix(alpha * purchases.counts(0, time, half_life), dtype=np.float32)
    with threadpool_limits(1, "blas"):
        model = AlternatingLeastSquares(factors, regularization, num_threads=1, random_state=0)
        model.fit(confidence, show_progress=False)
        return model.user_factors @ model.item_factors.T


CHOICES: Mapping[Scorer, Mapping[str, Sequence[float]]] = {
    als: {
        "regularization": (3, 1, 10),
        "alpha": (1, 0.3, 3),
        "half_life": (112, 56, 224),
        "factors": (512, 64, 256),  # 512 is more than there are households
    },
    most_bought: {"half_life": HALF_LIVES},
    popular: {"half_life": HALF_LIVES},
}


def tune(purchases: Purchases, scorer: Scorer, times: Sequence[int]) -> dict[str, float]:
    """Starts with the first choices, and changes one setting at a time until none helps."""
    recall = cache(lambda *values: np.nanmean(purchases.recalls(scorer, times, *values)))
    best, previous = {name: values[0] for name, values in CHOICES[scorer].items()}, None
    while best != previous:
        previous = best
        for name, values in CHOICES[scorer].items():
            trials = [best, *(best | {name: value} for value in values)]
            best = max(trials, key=lambda settings: recall(*settings.values()))
    return best


def split_times(split: str, weeks: int) -> list[int]:
    """Returns the last Mondays of one of the champion's periods."""
    end = int(tondo.open().model(MODEL)["lineage"]["parameters"][f"{split}_until"])
    return [end - 1 - number * WEEK for number in range(weeks)]


def compare(path: Path) -> None:
    """Prints each recall, and the champion's lead with a 95% interval over households."""
    purchases, validation, test = (
        Purchases(path),
        split_times("validate", 2),
        split_times("test", 4),
    )
    recalls = purchases.recalls(champion, test)
    lists = np.isfinite(recalls).sum(0)
    print(f"champion     {np.nanmean(recalls):.3f}  {lists.sum()} lists")
    samples = np.random.default_rng(0).integers(len(lists), size=(2_000, len(lists)))
    for scorer in CHOICES:
        settings = tune(purchases, scorer, validation)
        rival = purchases.recalls(scorer, test, *settings.values())
        leads = np.nansum(recalls - rival, 0)[samples].sum(1) / lists[samples].sum(1)
        low, high = np.quantile(leads, [0.025, 0.975])
        print(
            f"{scorer.__name__:12} {np.nanmean(rival):.3f}  {low:+.3f} to {high:+.3f}  {settings}"
        )


if __name__ == "__main__":
    compare(Path(sys.argv[1]))
