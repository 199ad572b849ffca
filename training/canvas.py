"""Canvas: the definition of a model as code. ``tondo.training.run`` trains it."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import TYPE_CHECKING, Any

from tondo.features.definitions.creations import record
from tondo.features.definitions.facts import ARRIVED
from tondo.features.definitions.sources import Source
from tondo.features.durations import SECOND, as_duration
from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import Expr, col, micros
from tondo.features.values.checks import checked_duration, set_fields
from tondo.features.values.naming import did_you_mean
from tondo.training.argument_types import check_fields
from tondo.training.kinds import KINDS, Kind, kind_of
from tondo.training.splits import ENDS, Split
from tondo.training.splits import Period as Period
from tondo.training.splits import RandomSplit as RandomSplit
from tondo.training.splits import RollingSplit as RollingSplit
from tondo.training.splits import TimeSplit as TimeSplit
from tondo.training.tuning.space import SETTINGS, read_space

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset
    from tondo.training.evaluation import Evaluation
    from tondo.training.package import Package
    from tondo.training.steps import RunContext
    from tondo.training.trainers.port import FittedModel

Prepare = Callable[["RunContext"], "Dataset"]
Train = Callable[["RunContext", "Dataset"], "FittedModel"]
Assemble = Callable[["RunContext", "Dataset", "FittedModel"], "Package"]
Evaluate = Callable[["RunContext", "Dataset", "Package"], "Evaluation"]

FRAMEWORKS = ("xgboost", "lightgbm", "torch", "text")
SPOT = "tondo-spot"
"""The label of nodes that may be taken away; its value is ``true``."""
STEPS = ("prepare", "train", "assemble", "evaluate")
_FAMILY = re.compile(r"[a-z0-9_]+(\.[a-z0-9_]+)+")
_LISTS = ("baselines", "without")
_FITTING = ("half_life", "refit")


@dataclass(frozen=True, slots=True, eq=False)
class Spine:
    """The rows to learn from: a table with keys, time and label.

    ``table`` is the name of a lake table, or a source, which may be read in place.
    ``label`` is a column, or an expression over the table's columns; a mapping has the label of
    each number that the model answers. Rows without a label, and rows for which ``where`` is not
    true, are left out. If the rows are outcomes of prediction requests, ``served`` names the column
    with the request id. The model then learns from the feature values that were used in the
    prediction, instead of a join with history. ``group`` names the column that says which rows are
    ranked together. Rows of a source without ``event_time`` need no ``time``: theirs is when they
    came.
    """

    table: str | Source
    time: str = ARRIVED
    label: Expr | str | Mapping[str, Expr | str] = ""
    where: Expr | None = None
    served: str = ""
    group: str = ""

    def __post_init__(self) -> None:
        check_fields(self)
        if isinstance(self.label, str) and not self.label:
            raise DefinitionError(
                f"the spine of {self.place} has no label", "Name the column to learn with label=."
            )

    @property
    def place(self) -> str:
        """The name of the lake table, or the address of the table outside."""
        return self.table if isinstance(self.table, str) else self.table.table

    def labels(self) -> dict[str, Expr]:
        """The expression of each label by name, "" for a single one."""
        labels = self.label if isinstance(self.label, Mapping) else {"": self.label}
        return {
            name: col(label) if isinstance(label, str) else label for name, label in labels.items()
        }


def _names(value: Any) -> tuple[str, ...]:
    """Parses comma-separated names from the command line."""
    text = "" if value in (None, False, "none") else str(value)
    return tuple(name.strip() for name in text.split(",") if name.strip())


def _whole(name: str, value: Any) -> int:
    """Parses a whole number of at most 64 bits from the command line."""
    try:
        number = int(value)
    except (TypeError, ValueError, OverflowError):
        what = f"{name}={value} is not a whole number"
        raise DefinitionError(what, f"Write for example {name}=100.") from None
    if not -(2**63) <= number < 2**64:
        raise DefinitionError(f"{name}={value} is too large", "Choose a smaller number.")
    return number


def _moment(name: str, value: Any) -> datetime | int:
    """Parses a time from the command line: UTC µs, or RFC 3339 with a time zone."""
    try:
        moment = datetime.fromisoformat(value) if isinstance(value, str) else value
    except ValueError:
        moment = None
    if isinstance(moment, bool) or not isinstance(moment, (datetime, int)):
        raise DefinitionError(
            f"{name}={value} is not a time", "Write it like 2013-11-01T00:00:00-04:00."
        )
    if isinstance(moment, datetime) and moment.tzinfo is None:
        what = f"{name}={value} has no time zone"
        raise DefinitionError(what, f"Write {moment.isoformat()}Z if it is UTC.")
    return micros(moment) if isinstance(moment, datetime) else moment


@dataclass(frozen=True, slots=True)
class Gates:
    """What a candidate must achieve on the test split to replace the champion.

    ``min_primary`` is the worst acceptable value of the primary metric. ``max_loss`` is how much
    worse than the champion it may be on the same rows. ``max_calibration_error`` limits the
    difference between predicted and observed rates. ``max_logloss_rise`` is the share by which the
    log loss of probabilities may exceed the champion's; None allows any.

    With ``significance``, such as 0.01, chance does not decide: a candidate only counts as worse
    than the champion if a paired test shows it at this level, and it must beat a constant
    prediction by more than chance.
    """

    min_primary: float | None = None
    max_loss: float = 0.0
    max_calibration_error: float | None = None
    max_logloss_rise: float | None = 0.2
    significance: float | None = None

    def __post_init__(self) -> None:
        check_fields(self)
        if self.significance is not None and not 0 < self.significance <= 0.5:
            raise DefinitionError(
                f"significance={self.significance} is not a level between 0 and 0.5",
                "Write significance=0.01 to hold one in a hundred equally good versions.",
            )


@dataclass(frozen=True, slots=True)
class Resources:
    """What a step needs from the cluster: workers, and the CPUs and GPUs of each.

    With two numbers of ``workers``, the least and the most, a training takes as many as there is
    room for, and adapts when nodes come and go.

    ``gpus`` may be a fraction, and ``gpu_type`` is Ray's name for them, such as ``H100``.
    ``memory`` is in bytes. ``spot`` asks for nodes that may be taken away, False for others. A step
    that takes longer than ``time_limit``, such as ``hours(2)``, is ended.
    """

    workers: int | tuple[int, int] = 1
    cpus: int = 1
    gpus: float = 0
    gpu_type: str = ""
    memory: int = 0
    spot: bool | None = None
    time_limit: int = 0

    def __post_init__(self) -> None:
        check_fields(self, cpus=float, memory=float, time_limit=Any)
        if isinstance(self.workers, Collection):
            set_fields(self, workers=tuple(self.workers))
        if self.time_limit:
            set_fields(
                self, time_limit=checked_duration("Resources", "time_limit", self.time_limit)
            )
        if min(self.cpus, self.gpus, self.memory) < 0:
            raise DefinitionError("resources cannot be negative", "Leave out what is not needed.")
        least, most = self.workers if isinstance(self.workers, tuple) else (self.workers,) * 2
        if not 0 <= least <= most:
            raise DefinitionError(
                f"workers={self.workers} is not a number of workers",
                "Write workers=2, or workers=(1, 4) for 1 to 4.",
            )
        if self.gpu_type and not self.gpus:
            raise DefinitionError(
                f"resources name a GPU ({self.gpu_type}), but no number of them", "Add gpus=1."
            )

    @property
    def labels(self) -> dict[str, str]:
        """The labels that a node must have, as Ray selects them."""
        if self.spot is None:
            return {}
        return {SPOT: "true"} if self.spot else {SPOT: "!true", "ray.io/market-type": "!spot"}


@dataclass(frozen=True, slots=True, eq=False)
class CanvasModel:
    """The definition of a model: data, feature service, columns, parameters, gates, and steps.

    ``columns`` are expressions over the service's outputs (``ref("view:feature")``). By default,
    every output that a model can read is a column. ``answer`` is what the model returns for a row:
    a ``probability``, one of several ``classes``, a ``value``, several ``values``, ``quantiles``, a
    score for ``ranking``, or one for the ``retrieval`` of items, whose label is the chosen item. By
    default the ``objective`` among the parameters decides, and without one it is a probability.
    ``quantiles`` are the levels of such answers. ``framework`` is ``xgboost`` or ``lightgbm``, or
    for a neural network ``torch``, and ``text`` if it reads texts; rounds of networks are epochs.
    ``baselines`` are other services to train the same model on, for comparison. ``search`` has the
    ranges for ``tondo tune`` by parameter. ``prepare``, ``train``, ``assemble`` and ``evaluate``
    replace the default steps in ``tondo.training.steps``. ``resources`` are those of the trainer's
    workers; a step in ``step_resources`` runs in a process of its own with these. ``without`` names
    columns to leave out; what only they need is not read. With ``half_life``, such as ``days(90)``,
    a training row counts half as much as one that is this much newer. With ``refit``, the model is
    trained a second time, on the training and validation rows, for the best number of rounds.
    """

    family: str
    service: str
    spine: Spine
    split: Split
    columns: Mapping[str, Expr] | None = None
    parameters: Mapping[str, Any] = field(default_factory=dict)
    rounds: int = 300
    early_stopping: int = 20
    report_every: int = 25
    seed: int = 0
    metric: str = ""
    gates: Gates = field(default_factory=Gates)
    segments: tuple[str, ...] = ()
    baselines: tuple[str, ...] = ()
    resources: Resources = field(default_factory=Resources)
    owner: str = ""
    description: str = ""
    expires_after: int | None = None
    framework: str = "xgboost"
    prepare: Prepare | None = None
    train: Train | None = None
    assemble: Assemble | None = None
    evaluate: Evaluate | None = None
    search: Mapping[str, str] = field(default_factory=dict)
    answer: str = ""
    quantiles: tuple[float, ...] = (0.1, 0.5, 0.9)
    step_resources: Mapping[str, Resources] = field(default_factory=dict)
    without: tuple[str, ...] = ()
    half_life: int = 0
    refit: bool = False

    def __post_init__(self) -> None:
        if (duration := as_duration(self.expires_after)) is not self.expires_after:
            set_fields(self, expires_after=int(duration))
        check_fields(
            self,
            search=Mapping[str, Any],
            early_stopping=int | None,
            expires_after=float | None,
            half_life=Any,
            refit=Any,
        )
        if not _FAMILY.fullmatch(self.family):
            raise DefinitionError(
                f"{self.family!r} is not a valid model family",
                "Use project.problem in lower case.",
            )
        if self.framework not in FRAMEWORKS:
            raise DefinitionError(
                f"{self.family}: unknown framework {self.framework!r}",
                did_you_mean(self.framework, FRAMEWORKS, "frameworks"),
            )
        for name in read_space(self.search)[1]:
            raise DefinitionError(
                f"{self.family}: the search of {name} has a single value",
                "Put it into parameters, or write a range like 2..8.",
            )
        for name in ("rounds", "report_every"):
            if getattr(self, name) < 1:
                raise DefinitionError(f"{self.family}: {name} must be at least 1")
        for name in self.step_resources:
            if name not in STEPS:
                raise DefinitionError(
                    f"{self.family} has no step {name!r}", did_you_mean(name, STEPS, "steps")
                )
        self._check_answer()
        self._check_fitting()
        if not self.metric:
            object.__setattr__(self, "metric", self.kind.metrics[0])
        if self.metric not in self.kind.metrics:
            raise DefinitionError(
                f"{self.family}: metric {self.metric!r} does not fit {self.objective}",
                f"Choose one of {', '.join(self.kind.metrics)}.",
            )
        record(self)

    def _check_fitting(self) -> None:
        """Checks ``refit``, and that the rows can be weighted by ``half_life``."""
        if not isinstance(self.refit, bool):
            raise DefinitionError(f"{self.family}: refit must be true or false, not {self.refit!r}")
        if not self.half_life:
            return
        half_life = checked_duration(self.family, "half_life", self.half_life, SECOND)
        set_fields(self, half_life=half_life)
        if self.spine.time == ARRIVED:
            raise DefinitionError(
                f"{self.family} has a half_life, but its spine has no time",
                "Name the column with Spine(time=…), or remove half_life.",
            )
        if self.framework not in ("xgboost", "lightgbm") or self.answer_kind == "ranking":
            raise DefinitionError(
                f"{self.family}: half_life needs xgboost or lightgbm, and is not for rankings",
                "Remove half_life, and shorten the training period instead.",
            )

    def _check_answer(self) -> None:
        """Checks that answer, objective, label and group fit together."""
        if self.answer and self.answer not in KINDS:
            raise DefinitionError(
                f"{self.family}: a model cannot answer {self.answer!r}",
                did_you_mean(self.answer, KINDS, "kinds of answers"),
            )
        kind = kind_of(self.objective)
        if kind != self.answer_kind and (kind, self.answer) != ("value", "values"):
            raise DefinitionError(
                f"{self.family}: {self.objective} learns {kind}, not {self.answer}",
                "Leave the objective out, or choose one that fits the answer.",
            )
        if not all(0 < level < 1 for level in self.quantiles):
            raise DefinitionError(f"{self.family}: quantiles must be between 0 and 1")
        if self.spine.time == ARRIVED and not self.split.columns:
            raise DefinitionError(
                f"{self.family} splits its rows by time, but its spine names none",
                "Name it with Spine(time=…), or use a RandomSplit.",
            )
        if self.answer_kind == "ranking" and not self.spine.group:
            raise DefinitionError(
                f"{self.family} ranks rows, but does not say which belong together",
                "Name the column with their common id: Spine(group=...).",
            )
        if self.answer_kind == "retrieval" and not self.parameters.get("items"):
            raise DefinitionError(
                f"{self.family} retrieves items, but does not say which columns describe them",
                "Write framework='torch' and name the item's views: parameters={'items': [...]}.",
            )
        if isinstance(self.spine.label, Mapping) != (self.answer == "values"):
            raise DefinitionError(
                f"{self.family}: several labels and several values need each other",
                'Write answer="values" and label={"width": "width_cm", "height": "height_cm"}.',
            )

    @property
    def answer_kind(self) -> str:
        """What the model returns for a row: ``answer``, or what its objective learns."""
        objective = str(self.parameters.get("objective", ""))
        return self.answer or (kind_of(objective) if objective else "probability")

    @property
    def answers_several(self) -> bool:
        """Whether the model returns several numbers for a row."""
        parts = {"quantiles": len(self.quantiles), "values": len(self.spine.labels()), "classes": 2}
        return parts.get(self.answer_kind, 1) > 1

    @property
    def left_out(self) -> frozenset[str]:
        """The names of the columns to leave out, as the matrix has them."""
        return frozenset(name.replace(":", "__") for name in self.without)

    @property
    def kind(self) -> Kind:
        """What models with this kind of answer are trained and judged by."""
        return KINDS[self.answer_kind]

    @property
    def objective(self) -> str:
        """The XGBoost name of the objective."""
        return str(self.parameters.get("objective", self.kind.objective))

    def with_settings(self, settings: Mapping[str, Any]) -> CanvasModel:
        """The model with other settings, as ``tondo train --set`` gives them.

        ``train_until``, ``validate_until`` and ``test_until`` move the ends of the split.
        ``baselines`` and ``without`` are comma-separated lists, or ``none``. Any other name is a
        parameter of the framework.
        """
        parameters, ends = dict(self.parameters), dict[str, Any]()
        changes: dict[str, Any] = {}
        for name, value in settings.items():
            if name in SETTINGS:
                changes[name] = _whole(name, value)
            elif name in _LISTS:
                changes[name] = _names(value)
            elif name in _FITTING:
                changes[name] = value
            elif name in ENDS:
                ends[name] = _moment(name, value)
            elif isinstance(value, int):
                parameters[name] = value if isinstance(value, bool) else _whole(name, value)
            else:
                parameters[name] = value
        return replace(self, split=self.split.ending(**ends), parameters=parameters, **changes)

    def settings(self) -> dict[str, Any]:
        """All settings that affect the trained model, as data for the lineage."""
        settings = {name: getattr(self, name) for name in SETTINGS}
        settings |= {name: value for name in _FITTING if (value := getattr(self, name))}
        if self.without:
            settings["without"] = ",".join(self.without)
        return {**self.parameters, "objective": self.objective, **settings, **self.split.ends()}
