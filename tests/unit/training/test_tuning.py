"""A search finds good parameters, says how sure it is, and survives whatever happens to it."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Any

import orjson
import pytest

from tests.support.training.killed_search import made_job
from tests.support.training.tuning import assert_can_be_trained_again
from tondo.features.durations import SECOND
from tondo.features.errors import BadInput, Conflict
from tondo.features.testing import ManualClock
from tondo.training.errors import TrainingError
from tondo.training.progress import Progress, ignore_progress
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.xgboost import LocalTrainer
from tondo.training.tuning.on_ray import Ports, search
from tondo.training.tuning.search import SearchPlan
from tondo.training.tuning.space import read_space
from tondo.training.tuning.trial import Trials, rank_trials, summarize_trials

DEPTHS = {"max_depth": "1..6", "eta": "0.02..0.5:log"}


@pytest.fixture(scope="module")
def job(tmp_path_factory: pytest.TempPathFactory) -> TrainingJob:
    return made_job(tmp_path_factory.mktemp("job"))


def searched(job: TrainingJob, folder: Path, ranges: dict[str, str], **plan: Any) -> Trials:
    """A search in this process."""
    ports = Ports(LocalTrainer(), ManualClock(), ignore_progress)
    return search(SearchPlan(read_space(ranges)[0], job.metric, **plan), job, folder, ports)


@pytest.mark.sampled
@pytest.mark.parametrize("method", ["random", "tpe"])
def test_the_best_trial_can_be_trained_again(job: TrainingJob, tmp_path: Path, method: str) -> None:
    """An ordinary training with the parameters that were found has exactly the value found."""
    ranges = DEPTHS | {"eval_metric": "[auc],[auc,logloss]"}  # values may be lists
    trials = searched(job, tmp_path, ranges, trials=10, method=method)
    assert_can_be_trained_again(job, trials, tmp_path)


@pytest.mark.thorough
def test_hopeless_trials_are_stopped_early(job: TrainingJob, tmp_path: Path) -> None:
    """Trials that fall behind end with the reason; the winner is one that ran to its end."""
    ranges = {"eta": "0.0001..0.5:log"}
    trials = searched(job, tmp_path, ranges, trials=12, method="random", halving=True)
    stopped = [trial for trial in trials.values() if trial.state == "stopped"]
    best = rank_trials(trials, job.metric)[0]
    assert stopped
    assert all("too far behind" in trial.reason for trial in stopped)
    assert max(trial.seen[-1][1] for trial in stopped) < best.seen[-1][1]


def test_a_trial_that_fails_is_listed(job: TrainingJob, tmp_path: Path) -> None:
    """The search goes on without it, and ends with the reason only if every trial fails."""
    ranges = {"grow_policy": "depthwise,sideways"}
    found = summarize_trials(
        searched(job, tmp_path / "some", ranges, trials=6, method="random"), "auc"
    )
    states = Counter(trial["state"] for trial in found["trials"])
    assert set(states) == {"done", "failed"}
    assert "sideways" in found["trials"][-1]["reason"]
    with pytest.raises(TrainingError, match=r"all 3 trials failed, 3 of them with: .*sideways"):
        searched(job, tmp_path / "all", {"grow_policy": "sideways,sideways"}, trials=3)


def test_equals_are_called_equals(job: TrainingJob, tmp_path: Path) -> None:
    """Trials that differ by less than the noise are named, but not one that is clearly worse."""
    trials = searched(job, tmp_path, {"gamma": "0,0.01,1000000"}, trials=6, method="random")
    found = summarize_trials(trials, job.metric)
    alike = {trials[number, 0].parameters["gamma"] for number in found["alike"]}
    assert found["trials"][0]["noise"] > 0.001
    assert alike
    assert alike <= {0, 0.01}


def test_a_search_ends_with_its_budget(job: TrainingJob, tmp_path: Path) -> None:
    """No trial begins after the time is over; those before it count."""
    clock = ManualClock()

    def hour_by_hour(progress: Progress) -> None:
        clock.advance(3_600 * SECOND)

    plan = SearchPlan(read_space(DEPTHS)[0], "auc", trials=50, method="random", seconds=3.5 * 3_600)
    trials = search(plan, job, tmp_path, Ports(LocalTrainer(), clock, hour_by_hour))
    assert len(trials) == 4
    assert rank_trials(trials, job.metric)


@pytest.mark.thorough
def test_searches_of_earlier_releases(job: TrainingJob, tmp_path: Path) -> None:
    """They go on, although their journals also say when trials began; but populations cannot."""
    plan = {"trials": 4, "method": "random"}
    values = {key: t.value for key, t in searched(job, tmp_path, DEPTHS, **plan).items()}
    journal = tmp_path / "trials.jsonl"
    about, *lines = map(orjson.loads, journal.read_bytes().splitlines())
    for line in lines[:2]:
        line["parent"] = None
    begun = lines[2] | {"state": "running", "value": None, "seen": [], "parent": None}
    journal.write_bytes(b"".join(orjson.dumps(line) + b"\n" for line in [about, *lines[:2], begun]))
    again = searched(job, tmp_path, DEPTHS, **plan)
    assert {key: trial.value for key, trial in again.items()} == values

    about["search"][1] = "pbt"
    journal.write_bytes(orjson.dumps(about) + b"\n")
    with pytest.raises(Conflict, match="these inputs changed: population based training"):
        searched(job, tmp_path, DEPTHS, trials=4, method="pbt")


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ("max_depth=8..2", "is an empty range"),
        ("max_depth=2..x", "is not a range"),
        ("eta=0..1:log", "a log scale cannot start at 0"),
        ("eta=0.1..1:lgo", "is not a range"),
        ("eta=0.1..inf", "is not a range"),
        ("rounds=0.5..9", "is not an integer range"),
        ("hidden=[1,2", "invalid search space"),
    ],
)
def test_impossible_ranges_are_refused(text: str, what: str) -> None:
    """The error names the parameter, and the hint says how to write a range."""
    name, _, value = text.partition("=")
    with pytest.raises(BadInput, match=what) as caught:
        read_space({name: value})
    assert name in caught.value.what
    assert caught.value.hint


def test_ranges_lists_and_single_values() -> None:
    """Values have the type that they are written with; a single one is not a range."""
    space, fixed = read_space({
        "max_depth": "2..8", "eta": "1e-3..1:log", "hidden": "[64,32],[128]", "gamma": "0.5",
        "baselines": "a,b",
    })  # fmt: skip
    assert {name: option.ends() for name, option in space.items()} == {
        "max_depth": (2, 8),
        "eta": (0.001, 1),
        "hidden": ([64, 32], [128]),
    }
    assert fixed == {"gamma": "0.5", "baselines": "a,b"}


def test_refit_can_be_searched_except_on_all_rows() -> None:
    assert [*read_space({"refit": "true,false"})[0]] == ["refit"]
    assert read_space({"refit": "all"}) == ({}, {"refit": "all"})
    with pytest.raises(BadInput, match="refit=all cannot be searched"):
        read_space({"refit": "false,all"})
