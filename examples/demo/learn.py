"""Trains and registers the model, and compares it with its baselines and with plain XGBoost."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from tondo.app.models.runs import RunRequest, submit_and_wait
from tondo.app.projects.apply import find_model, load_model
from tondo.examples.demo.plain import fit_booster, read_matrices
from tondo.examples.demo.report import DemoStepResult
from tondo.examples.demo.stage import FAMILY, PROJECT_DIR, SERVICE, DemoContext

BASELINES = {
    SERVICE: ("arrival_delay_request_only", "departure delay unknown"),
    "arrival_delay_with_dep_delay": (
        "arrival_delay_request_with_dep_delay",
        "departure delay known",
    ),
}
"""Maps each feature service to its request-only baseline and a label for the report."""
_OVERHEAD_GOAL_S = 20.0


@dataclass(frozen=True, slots=True)
class TrainStepResult(DemoStepResult):
    """The registered model version. ``auc`` maps each feature service to its test AUC."""

    version: int
    digest: str
    run: str
    auc: Mapping[str, float]
    why: str
    promoted: bool
    report: str
    plot: str
    training_seconds: float

    @property
    def held(self) -> bool:
        """Whether the features beat both baselines."""
        return all(self.auc[name] > self.auc[baseline] for name, (baseline, _) in BASELINES.items())

    @property
    def lines(self) -> tuple[str, ...]:
        """Report lines with the AUC against each baseline and the version's status."""
        state = "champion" if self.promoted else "registered"
        return (
            *(
                f"AUC {self.auc[name]:.4f} with features, {self.auc[base]:.4f} from the request "
                f"alone ({condition})"
                for name, (base, condition) in BASELINES.items()
            ),
            f"{FAMILY}:{self.version} ({self.digest[:12]}) is {state}: {self.why}",
            f"report: {self.report}",
        )


@dataclass(frozen=True, slots=True)
class CompareStepResult(DemoStepResult):
    """Training times for Ray Train and plain XGBoost, and the validation AUC.

    Exceeding the overhead target does not fail the step.
    """

    ray_seconds: float
    plain_seconds: float
    rounds: int
    auc: float

    @property
    def lines(self) -> tuple[str, ...]:
        """A report line with both training times and the Ray Train overhead."""
        overhead = self.ray_seconds - self.plain_seconds
        verdict = "within" if overhead <= _OVERHEAD_GOAL_S else "beyond"
        return (
            f"XGBoost on Ray Train {self.ray_seconds:.1f} s, plain {self.plain_seconds:.1f} s: "
            f"{overhead:+.1f} s, {verdict} the {_OVERHEAD_GOAL_S:.0f} s target",
        )


def train_model(context: DemoContext) -> TrainStepResult:
    """Trains the model as a Ray job. The first version to pass its gates becomes the champion.

    The prepare step always reruns, because the XGBoost comparison reads this run's data files.
    """
    should_promote = context.champion() is None
    request = RunRequest(
        FAMILY, {}, project=PROJECT_DIR, promote=should_promote, why="tondo demo", first="prepare"
    )
    return parse_training_result(submit_and_wait(context.platform, request, context.advance))


def parse_training_result(job: Mapping[str, Any]) -> TrainStepResult:
    """Converts a training job's output to a step result."""
    baselines = {name: float(value or 0.0) for name, value in job["baselines"].items()}
    return TrainStepResult(
        version=job["version"],
        digest=job["digest"],
        run=job["run"],
        auc={SERVICE: float(job["value"]), **baselines},
        why=job["why"],
        promoted=job["promoted"],
        report=job["report"],
        plot=job["plot"],
        training_seconds=float(job["trainingSeconds"]),
    )


def compare_with_xgboost(context: DemoContext, train_result: TrainStepResult) -> CompareStepResult:
    """Trains on the same files with plain XGBoost, including the time to read them."""
    context.advance("training the plain XGBoost baseline", 0, 0)
    model = load_model(find_model(FAMILY, [PROJECT_DIR]))
    data = context.platform.home.training / train_result.run / "data"
    fixed_parameters = {"nthread": model.resources.cpus, "seed": model.seed, "eval_metric": "auc"}
    start_time = time.perf_counter()
    matrices = read_matrices(
        data / "train.parquet", data / "validate.parquet", model.resources.cpus
    )
    parameters = {"objective": model.objective, **model.parameters, **fixed_parameters}
    booster = fit_booster(matrices, parameters, model.rounds, model.early_stopping)
    return CompareStepResult(
        ray_seconds=train_result.training_seconds,
        plain_seconds=time.perf_counter() - start_time,
        rounds=booster.best_iteration + 1,
        auc=float(booster.best_score),
    )
