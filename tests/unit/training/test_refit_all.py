"""Refitting a tested model on all rows."""

from __future__ import annotations

import pytest

from tests.support.training.learnable_flights import (
    MINUTE,
    START,
    flights_plan,
)
from tests.support.training.refits import spoiled_refit, train_with_refit
from tondo.features.errors import BadInput
from tondo.training import TimeSplit, steps
from tondo.training.dataset import TrainingFrame, make_dataset
from tondo.training.gates.learned_rows import load_seen_rows
from tondo.training.gates.promotion import Hold


def test_the_refit_learns_gaps_and_newer_rows_but_the_metrics_do_not(tmp_path):
    """Each block of 100 rows has its own destination."""
    periods = [
        (START + a * MINUTE, START + b * MINUTE) for a, b in ((100, 400), (500, 600), (700, 800))
    ]
    columns = {"leg__dest": [str(row // 100) for row in range(1_000)]}
    plain, refit = (
        train_with_refit(tmp_path / str(refit), columns, split=TimeSplit(*periods), refit=refit)
        for refit in (False, "all")
    )
    assert refit.version.metrics == plain.version.metrics
    assert refit.package.held_out().samples() == plain.package.samples() != refit.package.samples()
    assert refit.package.manifest.columns[-1].categories == tuple("123456789")
    assert refit.package.baseline().features != plain.package.baseline().features
    assert (refit.version.digest, refit.package.parts) == (refit.package.digest, ())
    assert "refitted on all 900 rows" in refit.page.read_text()
    seen = load_seen_rows(refit.version, tmp_path)
    assert (seen.until, seen.held_out.until) == (START + 999 * MINUTE + 1, START + 600 * MINUTE)


def test_a_refit_that_bad_rows_have_spoiled_is_held(tmp_path):
    decision = spoiled_refit(tmp_path).decision
    assert isinstance(decision, Hold)
    assert "worse than the held-out model" in decision.why


def test_the_refit_has_the_best_number_of_rounds(tmp_path):
    """It has no rows left to stop early on."""
    fits = []

    def train(context, dataset):
        fits.append(steps.train(context, dataset))
        return fits[-1]

    train_with_refit(tmp_path, train=train, rounds=200)
    assert len(fits[1].curve["rmse"]) == fits[0].best_round + 1 < 100


def test_a_prepare_step_with_its_own_splits_is_refused(tmp_path):
    """The version would claim rows that it never learned."""

    def prepare(context):
        return make_dataset(context.model, TrainingFrame(flights_plan(), context.frame.paths, {}))

    with pytest.raises(BadInput, match="chooses its own training rows"):
        train_with_refit(tmp_path, prepare=prepare)
