"""The steady rate is one that held for the whole time, and not far below the true limit."""

from itertools import count
from random import Random

import pytest

from tondo.examples.bench.steady_rate import find_steady_rate

GOOD = {"errors": 0, "degraded": 0, "p95_us": 9_999, "p99_us": 24_999}
FAULTS = [{"errors": 1}, {"degraded": 1}, {"p95_us": 10_000}, {"p99_us": 25_000}]


@pytest.mark.parametrize("seed", range(20))
def test_a_rate_that_holds_only_in_short_runs_is_not_reported(seed):
    random = Random(seed)
    short_limit = random.uniform(2_000, 10_000)
    long_limit = short_limit * random.uniform(0.3, 1)

    def trial(rate, seconds):
        is_slow = rate > (long_limit if seconds == 300 else short_limit)
        return GOOD | {"rate": rate, "seconds": seconds} | (FAULTS[seed % 4] if is_slow else {})

    run = find_steady_rate(trial, 10_000, 300)
    assert run["seconds"] == 300
    assert 0.8 * long_limit < run["rate"] <= long_limit


@pytest.mark.parametrize("paused_run", range(5))
def test_one_pause_in_a_short_run_does_not_lower_the_rate(paused_run):
    runs = count()

    def trial(rate, seconds):
        is_slow = next(runs) == paused_run or rate > 9_000
        return GOOD | {"rate": rate} | (FAULTS[3] if is_slow else {})

    assert find_steady_rate(trial, 10_000, 300)["rate"] == 8_750


def test_a_server_that_is_always_slow_has_no_steady_rate():
    assert find_steady_rate(lambda *_: GOOD | FAULTS[2], 1_000, 300) is None
