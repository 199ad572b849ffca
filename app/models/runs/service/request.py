"""The request for a training run, which is stored in the run's folder."""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import orjson

from tondo.app.access.roles import ALL_PROJECTS, caller
from tondo.app.catalog.version_checks import check_reason
from tondo.app.errors import BadInput
from tondo.app.installation.jobs.files import write_json_atomically
from tondo.app.installation.jobs.submitters import AUTOMATION_PREFIXES
from tondo.app.installation.run_lookup import REQUEST_FILE
from tondo.training.gallery import ModelVersion

BACKTEST_REASON = "backtest"
"""The default ``why`` of a backtest's run."""


@dataclass(frozen=True, slots=True)
class TuningOptions:
    """The options of a hyperparameter search.

    ``space`` maps parameters to range strings, and defaults to the model's ranges. ``duration`` is
    in µs and ``cost`` in the currency of the configured prices; None means no limit.
    """

    space: Mapping[str, str] = field(default_factory=dict)
    trials: int = 50
    method: str = "tpe"
    halving: bool = False
    duration: int | None = None
    cost: float | None = None


@dataclass(frozen=True, slots=True)
class BacktestOptions:
    """The options of a backtest, with times and durations in µs, or months as in ``"1mo"``.

    A start or end that was given as a date is its midnight in UTC, until the model's zone is known.
    With ``tests_project``, the features are those in the project's files, applied or not.
    """

    every: int | str
    start: int | None = None
    end: int | None = None
    label_delay: int | None = None
    predictions: bool = False
    start_is_date: bool = False
    end_is_date: bool = False
    tests_project: bool = False


@dataclass(frozen=True, slots=True)
class CheckOptions:
    """A registered version to judge, and the one that it would replace."""

    version: int
    against: int | None = None


@dataclass(frozen=True, slots=True)
class RunRequest:
    """A request to train or import a model.

    Attributes:
        run_id: The run's ID, generated if empty.
        file: A model file to import instead of training.
        by: The requester. Defaults to the current user.
        first: The first step to rerun, bypassing the cache.
        last: The step to stop after. No version is registered.
        sample: The sample size to train on. No version is registered.
        if_new: Skip training if a version already has the same inputs.
        search: The hyperparameter search to run first.
        fill: The fill value for missing inputs, if the imported model cannot handle them.
        learned_until: The timestamp (UTC µs) of the imported model's newest training row.
        positive_class: The class whose probability the imported model returns.
        classes: The family's classes in the imported model's output order.
        model_output: The imported model's outputs to serve.
        backtest: The backtest to run instead of training a version.
        check: The version to judge instead of training one.
        as_of: For delayed labels, use only the rows and labels known at this time (UTC µs).
        draft: Use the definitions in the run's folder instead of the applied ones.
        applied: Train exactly the applied code, as schedules and rules always do.
        reader_of: The requester's projects, whose data the run may read. None means all.
    """

    family: str
    settings: Mapping[str, str]
    project: Path | None = None
    promote: bool = False
    run_id: str = ""
    why: str = ""
    file: Path | None = None
    by: str = ""
    first: str = ""
    last: str = ""
    sample: str = ""
    if_new: bool = False
    search: TuningOptions | None = None
    fill: str = ""
    learned_until: int | None = None
    positive_class: str = ""
    classes: Sequence[str] = ()
    model_output: str = ""
    backtest: BacktestOptions | None = None
    as_of: int | None = None
    draft: bool = False
    applied: bool = False
    reader_of: Sequence[str] | None = None
    check: CheckOptions | None = None

    def __post_init__(self) -> None:
        if self.promote and self.is_trial:
            raise BadInput(
                "cannot promote a partial or sampled run: no version is registered",
                "Remove --promote, or remove --to and --sample.",
            )
        if self.sample:
            from tondo.training.rows.sampling import sample_fraction  # which loads pandas

            sample_fraction(self.sample, 1)

    @property
    def is_trial(self) -> bool:
        """Whether this is a partial or sampled run, which does not register a version."""
        return bool(self.last or self.sample)

    @property
    def uses_applied_code(self) -> bool:
        """Whether the run's own process finds the applied code, instead of being given a folder."""
        return self.project is None and (self.applied or self.by.startswith(AUTOMATION_PREFIXES))

    def spec(self, job: str) -> dict[str, Any]:
        """Returns the Run resource's spec. ``job`` is the Ray job ID, or empty."""
        fields = {"model": self.family, "settings": dict(self.settings)}
        return fields | {"job": job, "why": self.why}


def new_run_id(family: str) -> str:
    """Generates a unique run ID in the form ``FAMILY-DATE-TIME-RANDOM``."""
    timestamp = datetime.now(UTC).strftime("%Y%m%d-%H%M%S")
    return f"{family}-{timestamp}-{secrets.token_hex(4)}"


def new_check_request(
    version: ModelVersion, predecessor: ModelVersion | None, by: str
) -> RunRequest:
    """Returns the request to check a version by the applied model."""
    options = CheckOptions(version.version, predecessor.version if predecessor else None)
    why, run_id = check_reason(options.version, options.against), new_run_id(version.family)
    return RunRequest(
        version.family, {}, run_id=run_id, why=why, by=by, applied=True, check=options
    )


def save_run_request(folder: Path, request: RunRequest) -> None:
    """Saves a request in its run's folder, with the current caller's rights for its job."""
    folder.mkdir(parents=True, exist_ok=True)
    data = asdict(request)
    if identity := caller.get():
        data["reader_of"] = None if ALL_PROJECTS in identity.roles else sorted(identity.roles)
    write_json_atomically(folder / REQUEST_FILE, data)


def load_run_request(folder: Path) -> RunRequest:
    """Loads the request from a run's folder."""
    data = orjson.loads((folder / REQUEST_FILE).read_bytes())
    paths = {name: data[name] and Path(data[name]) for name in ("project", "file")}
    search = None if data["search"] is None else TuningOptions(**data["search"])
    if data.get("backtest"):
        data["backtest"] = BacktestOptions(**data["backtest"])
    if data.get("check"):
        data["check"] = CheckOptions(**data["check"])
    classes = tuple(data.get("classes", ()))
    return RunRequest(**{**data, **paths, "search": search, "classes": classes})
