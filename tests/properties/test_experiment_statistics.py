"""The statistics of experiments keep their error rates, however often one looks."""

from __future__ import annotations

import numpy as np
import pytest
from scipy import stats

from tondo.app.serving.experiments.service.comparing import (
    BETTER,
    INCONCLUSIVE,
    WORSE,
    assess_arm,
)
from tondo.app.serving.experiments.service.deciding import allocate_fractions, win_probabilities
from tondo.examples.bench.experiments import (
    METRIC_SAMPLERS,
    false_alarm_rates,
    measure_drift_detection,
)
from tondo.training.comparison.sequential import (
    apply_cuped,
    chi_square_p_value,
    difference_in_means,
    fdr_threshold,
    interval_half_width,
    optimal_mixture,
    p_values,
    paired_difference,
    unit_means,
)

ALPHA = 0.05
MIXTURE = optimal_mixture(10_000, ALPHA)


@pytest.mark.sampled
@pytest.mark.parametrize("metric", METRIC_SAMPLERS)
def test_looking_all_the_time_raises_few_false_alarms(metric: str) -> None:
    """The always-valid test stays below alpha after each unit, where a t-test does not."""
    found = false_alarm_rates(np.random.default_rng(1), METRIC_SAMPLERS[metric], 200)
    assert found["always_valid"] <= ALPHA
    assert found["t_test_at_every_unit"] > 4 * ALPHA


def test_an_interval_and_its_p_value_agree() -> None:
    """Zero is outside the interval exactly when the p-value is below alpha."""
    score, units = np.meshgrid(np.linspace(0, 6, 400), np.array([10.0, 200, 10_000, 1e7]))
    outside = score > interval_half_width(units, MIXTURE, ALPHA)
    assert (outside == (p_values(score, units, MIXTURE) < ALPHA)).all()
    assert outside.any()
    assert not outside.all()


def test_a_huge_difference_has_no_chance() -> None:
    """Hundreds of standard errors are a p-value of 0, without a warning."""
    assert p_values(np.array(-500.0), np.array(1e6), MIXTURE) == 0


def test_intervals_are_narrowest_at_the_chosen_size() -> None:
    """Another mixture gives a wider interval after that many units."""
    units = np.array(10_000.0)
    others = [
        float(interval_half_width(units, MIXTURE * factor, ALPHA)) for factor in (0.5, 0.9, 1.1, 2)
    ]
    assert float(interval_half_width(units, MIXTURE, ALPHA)) < min(others)


def test_the_sample_ratio_is_pearsons_test() -> None:
    """It equals SciPy's for any shares; an arm that lost a tenth of its units is found."""
    assert chi_square_p_value([520, 480], [1, 1]) == pytest.approx(
        stats.chisquare([520, 480]).pvalue
    )
    uneven = stats.chisquare([700, 190, 110], [700, 200, 100]).pvalue
    assert chi_square_p_value([700, 190, 110], [0.7, 0.2, 0.1]) == pytest.approx(uneven)
    assert chi_square_p_value([5_000, 4_500], [0.5, 0.5]) < 0.001
    assert chi_square_p_value([0, 0], [0.5, 0.5]) == 1


def test_discoveries_are_those_of_benjamini_and_hochberg() -> None:
    """The shared level selects the same metrics as SciPy's adjusted p-values."""
    random = np.random.default_rng(2)
    for _ in range(200):
        found = random.beta(0.3, 2, size=random.integers(1, 9))
        level = fdr_threshold(found.tolist(), ALPHA)
        adjusted_values = stats.false_discovery_control(found)
        assert (found <= level).tolist() == (adjusted_values <= ALPHA).tolist()


def test_requests_of_one_unit_count_once() -> None:
    """A unit with many requests has one value, their mean; one without any value has none."""
    values = np.array([1.0, 3, 5, np.nan, np.nan])
    units, means = unit_means(np.array([7, 7, 2, 2, 9]), values)
    assert (units.tolist(), means.tolist()) == ([2, 7], [5.0, 2.0])


def test_what_was_known_before_narrows_the_interval() -> None:
    """CUPED leaves the difference where it is, and removes what earlier values explain."""
    random = np.random.default_rng(3)
    before = random.normal(5, 2, (2, 4_000))
    control, treated = before + random.normal(size=before.shape)
    treated += 0.2
    plain = difference_in_means(control, treated)
    better = difference_in_means(*apply_cuped(control, treated, (before[0], before[1])))
    assert better.error < plain.error / 2
    assert better.difference == pytest.approx(0.2, abs=4 * better.error)
    assert better.p_value(MIXTURE) < 0.001 < plain.p_value(MIXTURE)
    assert plain.error == pytest.approx(np.sqrt(control.var() / 4e3 + treated.var() / 4e3), 1e-3)


def test_unknown_earlier_values_change_nothing() -> None:
    """Units that are new have no earlier value, and keep theirs."""
    control, treated, new = np.arange(4.0), np.arange(4.0) + 1, np.full(4, np.nan)
    assert [arm.tolist() for arm in apply_cuped(control, treated, (new, new))] == [
        control.tolist(),
        treated.tolist(),
    ]


def test_the_same_number_for_everybody_is_no_difference() -> None:
    """A price of 9.99 has rounding errors, which differ with the size of an arm."""
    random = np.random.default_rng(8)
    for one, other in random.integers(100, 5_000, (200, 2)):
        effect = difference_in_means(np.full(one, 9.99), np.full(other, 9.99))
        assert effect.p_value(MIXTURE) == 1
    assert difference_in_means(np.full(one, 9.99), np.full(one, 9.98)).p_value(MIXTURE) == 0
    assert paired_difference(np.full(one, 9.99), np.full(one, 9.99)).p_value(MIXTURE) == 1
    assert difference_in_means(np.zeros(100), np.zeros(100)).p_value(MIXTURE) == 1


def test_a_verdict_names_what_got_worse() -> None:
    """A gain in the first metric is no reason against an arm."""
    gain, loss, same = (
        {"metric": metric, "low": low, "high": high, "verdict": verdict}
        for metric, low, high, verdict in (
            ("revenue", 0.7, 1.5, BETTER),
            ("latency_ms", 0.5, 1.5, WORSE),
            ("degraded", -0.1, 0.1, INCONCLUSIVE),
        )
    )
    slower = "latency_ms is 0.5 to 1.5 higher than in the control arm"
    assert assess_arm("b", "a", [gain, same, loss])["text"] == f"b is worse: {slower}."
    assert assess_arm("b", "a", [loss, same])["text"] == f"b is worse: {slower}."
    assert assess_arm("b", "a", [gain, same])["verdict"] == BETTER


def test_pairs_find_what_two_samples_do_not() -> None:
    """Two versions that are asked the same differ by little, but always."""
    random = np.random.default_rng(4)
    control = random.normal(size=500)
    treated = control + random.normal(0.02, 0.05, 500)
    pairs = paired_difference(control, treated)
    low, high = pairs.interval(MIXTURE, ALPHA)
    assert 0 < low < 0.02 < high
    assert difference_in_means(control, treated).p_value(MIXTURE) == 1


def test_drift_alarms_are_rare_at_every_size() -> None:
    """Without drift 100 rows rarely alarm, where PSI > 0.1 nearly always does."""
    random = np.random.default_rng(5)
    alike, moved = (
        measure_drift_detection(random, 500, 0.0, 100),
        measure_drift_detection(random, 200, 1.0, 1_000),
    )
    assert alike["drifted"] <= 0.02
    assert alike["psi_above_0.1"] > 0.5
    assert moved["drifted"] == 1


def test_changed_shares_do_not_look_like_an_effect() -> None:
    """An arm that got more units on good days is not better, if each has its weight."""
    random = np.random.default_rng(6)
    day = np.arange(20_000) // 10_000
    share = np.where(day == 0, 0.5, 0.9)
    treated = random.random(len(day)) < share
    values = random.normal(2.0 * day)
    arms, weights = (
        (values[~treated], values[treated]),
        (1 / (1 - share)[~treated], 1 / share[treated]),
    )
    assert difference_in_means(*arms).p_value(MIXTURE) < 0.001
    weighted = difference_in_means(*arms, weights)
    assert weighted.p_value(MIXTURE) == 1
    assert abs(weighted.difference) < 3 * weighted.error


def test_units_go_to_the_best_arm_but_none_is_given_up() -> None:
    """Over 30 days a better arm gets most units; equal arms stay in the experiment."""
    random = np.random.default_rng(7)
    truth, shares = np.array([0.0, 0.0, 0.2]), np.full(3, 1 / 3)
    totals, squares, counts = np.zeros(3), np.zeros(3), np.zeros(3)
    for _ in range(30):
        for arm, size in enumerate((300 * shares).astype(int)):
            values = random.normal(truth[arm], size=size)
            totals[arm] += values.sum()
            squares[arm] += (values**2).sum()
            counts[arm] += size
        means = totals / counts
        shares = allocate_fractions(
            win_probabilities(means, np.sqrt(squares / counts - means**2) / np.sqrt(counts))
        )
        assert shares.sum() == pytest.approx(1)
        assert shares.min() >= 0.05 - 1e-9
    assert shares[2] > 0.85
    assert counts[2] > 0.6 * counts.sum()
