"""Canvas model definitions, which ``tondo.training.run`` trains."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal

from tondo.features.definitions.creations import record_creation
from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.definitions.views import FeatureService
from tondo.features.durations import SECOND, as_duration
from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import Expr
from tondo.features.language.functions.gathering import MAX_GATHERED_KEYS
from tondo.features.values.checks import set_fields, validate_duration
from tondo.features.values.naming import did_you_mean
from tondo.features.values.timestamps import to_epoch_micros
from tondo.training.definition.argument_types import check_fields
from tondo.training.definition.candidates import Candidates, check_spine
from tondo.training.definition.encodings import Encoding
from tondo.training.definition.kinds import OUTPUT_KINDS, ROW_KINDS, OutputKind, kind_for_objective
from tondo.training.definition.metric_names import DEFAULT_TOP_K, RANKED_KINDS, parse_top_k
from tondo.training.definition.metrics import AnyMetric, Metric
from tondo.training.definition.naive_rules import NaiveRules
from tondo.training.definition.networks import check_network_fields, check_output_kinds
from tondo.training.definition.partitions import DEFAULT_MIN_ROWS, check_partition_fields
from tondo.training.definition.segment_definitions import (
    Segments,
    column_names,
    segment_expressions,
)
from tondo.training.definition.services import Features, service_fields
from tondo.training.package.python_functions import reject_functions
from tondo.training.spine_definition import Spine as Spine
from tondo.training.splits import SPLIT_END_SETTINGS, Split
from tondo.training.splits import Period as Period
from tondo.training.splits import RandomSplit as RandomSplit
from tondo.training.splits import RollingSplit as RollingSplit
from tondo.training.splits import TimeSplit as TimeSplit
from tondo.training.tuning.space import JOB_SETTINGS, read_space

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset
    from tondo.training.package import Package
    from tondo.training.scoring.evaluation import Evaluation
    from tondo.training.steps import RunContext
    from tondo.training.trainers.port import FittedModel

Prepare = Callable[["RunContext"], "Dataset"]
Train = Callable[["RunContext", "Dataset"], "FittedModel"]
Assemble = Callable[["RunContext", "Dataset", "FittedModel"], "Package"]
Evaluate = Callable[["RunContext", "Dataset", "Package"], "Evaluation"]

FRAMEWORKS = ("xgboost", "lightgbm", "torch", "text", "language")
SPOT_LABEL = "tondo-spot"
"""The label of spot (preemptible) nodes; its value is ``true``."""
STEPS = ("prepare", "train", "assemble", "evaluate")
CODE_FIELDS = (*STEPS, "module", "loss")
"""The fields that hold one of the project's functions or classes, or None."""
_ROUNDS_PER_REPORT = 25
_FAMILY_PATTERN = re.compile(r"[a-z0-9_]+(\.[a-z0-9_]+)+")
_LIST_SETTINGS = ("baselines", "without")
_NOT_FOR_LANGUAGE = (
    *STEPS,
    *("columns", "segments", "baselines", "search", "step_resources", "without", "half_life"),
    *("refit", "map_keys", "offset", "metrics", "start_from"),
)
_FIT_SETTINGS = ("half_life", "refit", "map_keys", "item")
_ADDITIVE_OBJECTIVES = ("reg:squarederror", "reg:absoluteerror", "reg:pseudohubererror")


def _parse_names(value: Any) -> tuple[str, ...]:
    """Parses comma-separated names from the command line."""
    text = "" if value in (None, False, "none") else str(value)
    return tuple(name.strip() for name in text.split(",") if name.strip())


def _parse_int(name: str, value: Any) -> int:
    """Parses a command-line value as a 64-bit integer."""
    try:
        number = int(value)
    except TypeError, ValueError, OverflowError:
        message = f"{name}={value} is not an integer"
        raise DefinitionError(message, f"Pass an integer, such as {name}=100.") from None
    if not -(2**63) <= number < 2**64:
        raise DefinitionError(f"{name}={value} is too large", "Choose a smaller number.")
    return number


def _parse_time(name: str, value: Any) -> datetime | int:
    """Parses a command-line timestamp, either in UTC µs or in RFC 3339 with a time zone."""
    try:
        timestamp = datetime.fromisoformat(value) if isinstance(value, str) else value
    except ValueError:
        timestamp = None
    if isinstance(timestamp, bool) or not isinstance(timestamp, (datetime, int)):
        raise DefinitionError(
            f"{name}={value} is not a timestamp", "Use the format 2013-11-01T00:00:00-04:00."
        )
    if isinstance(timestamp, datetime) and timestamp.tzinfo is None:
        message = f"{name}={value} has no time zone"
        raise DefinitionError(message, f"For UTC, use {timestamp.isoformat()}Z.")
    return to_epoch_micros(timestamp) if isinstance(timestamp, datetime) else timestamp


@dataclass(frozen=True, slots=True)
class Gates:
    """The requirements that a candidate must meet on the test split to replace the champion.

    Args:
        min_primary: The worst acceptable value of the primary metric.
        max_loss: How much worse than the champion the candidate may score on the same rows.
        max_calibration_error: The maximum difference between predicted and observed rates.
        max_logloss_rise: The fraction by which the log loss may exceed the champion's, or
            None for no limit.
        significance: A significance level, such as 0.01. If set, a candidate only counts as
            worse than the champion if a paired test shows it at this level, and it must be
            significantly better than a constant prediction.
        naive: If set, a candidate is held if it is clearly worse than a rule such as the last
            known label of the same entity. For probabilities and single values.
        each_segment: The fraction of the champion's primary metric by which the candidate may be
            worse in any of the model's ``segments``. Only a significant excess counts.
        each_output: The same, for each target or quantile.
        limits: The worst acceptable values of other metrics, by name.
    """

    min_primary: float | None = None
    max_loss: float = 0.0
    max_calibration_error: float | None = None
    max_logloss_rise: float | None = 0.2
    significance: float | None = None
    naive: NaiveRules | None = None
    each_segment: float | None = None
    each_output: float | None = None
    limits: Mapping[str, float] | None = None

    def __post_init__(self) -> None:
        check_fields(self)
        if self.significance is not None and not 0 < self.significance <= 0.5:
            raise DefinitionError(
                f"significance={self.significance} must be above 0 and at most 0.5",
                "For example, significance=0.01 rejects 1% of equally good versions.",
            )
        for name in ("each_segment", "each_output"):
            if (fraction := getattr(self, name)) is not None and not 0 <= fraction <= 1:
                raise DefinitionError(
                    f"{name}={fraction} must be a fraction from 0 to 1",
                    f"For example, {name}=0.02 allows a loss of 2% against the champion.",
                )


@dataclass(frozen=True, slots=True)
class Resources:
    """The cluster resources that a training step needs.

    Args:
        workers: The number of workers, or a ``(min, max)`` range. With a range, the run uses
            as many as fit and adapts when nodes join or leave.
        cpus: CPUs per worker.
        gpus: GPUs per worker; may be a fraction. A run that cannot use them is refused.
        gpu_type: Ray's name for the GPU type, such as ``H100``.
        memory: Memory in bytes.
        spot: True to require spot nodes, False to avoid them, None for any node.
        time_limit: The duration after which the step is stopped, such as ``hours(2)``.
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
                self, time_limit=validate_duration("Resources", "time_limit", self.time_limit)
            )
        if min(self.cpus, self.gpus, self.memory) < 0:
            raise DefinitionError(
                "resources cannot be negative", "Omit any resources you don't need."
            )
        minimum, maximum = self.workers if isinstance(self.workers, tuple) else (self.workers,) * 2
        if not 0 <= minimum <= maximum:
            raise DefinitionError(
                f"workers={self.workers} is not a valid worker count",
                "Pass a count, such as workers=2, or a range, such as workers=(1, 4).",
            )
        if self.gpu_type and not self.gpus:
            raise DefinitionError(
                f"gpu_type is set ({self.gpu_type}), but gpus is not", "Add gpus=1."
            )

    @property
    def labels(self) -> dict[str, str]:
        """The Ray label selector that a node must match."""
        if self.spot is None:
            return {}
        return (
            {SPOT_LABEL: "true"}
            if self.spot
            else {SPOT_LABEL: "!true", "ray.io/market-type": "!spot"}
        )


@dataclass(frozen=True, slots=True, eq=False)
class CanvasModel:
    """The definition of a model: data, feature service, columns, parameters, gates and steps.

    Args:
        family: The model family, as ``project.problem`` in lower case.
        service: The feature service that provides the inputs: its name, a ``FeatureService``, or a
            list of views, which becomes the service ``PROBLEM_features``. It reads as the name.
        spine: The training examples and their label.
        split: Divides the rows into training, validation and test sets.
        columns: Expressions over the service's outputs (``ref("view:feature")``), by name.
            Defaults to every output that a model can read.
        parameters: The framework's hyperparameters.
        rounds: The maximum number of boosting rounds, epochs of a neural network, or steps of a
            language model.
        metric: The primary metric: a name or a ``Metric``. The default depends on ``answer`` and
            ``candidates``.
        gates: The requirements for replacing the champion.
        baselines: Other feature services to train the same model on, for comparison.
        resources: The resources of the trainer's workers.
        framework: ``xgboost``, ``lightgbm``, ``torch`` (a neural network), ``text`` (a
            neural network for text) or ``language`` (a language model that writes the label).
        prepare: Replaces the default step in ``tondo.training.steps``, as do ``train``,
            ``assemble`` and ``evaluate``.
        search: The range of each parameter for ``tondo tune``.
        answer: The output type: ``probability``, ``classes``, ``value``, ``values``,
            ``quantiles``, ``ranking`` or ``retrieval`` (whose label is the chosen item).
            Inferred from the ``objective`` parameter if set; otherwise ``probability``. With a
            ``module`` and several labels, it can be ``value`` or ``probability`` for each name.
        quantiles: The levels to predict when ``answer`` is ``quantiles``.
        step_resources: Resources by step name. Each listed step runs in its own process.
        without: Columns to exclude. Features that only these columns use are not read.
        half_life: The age over which a training row's weight halves, such as ``days(90)``.
        refit: True retrains on the training and validation rows together, for the best number of
            rounds. ``"all"`` tests the model first, then retrains it on all rows from the start
            of the training period, and registers that model.
        map_keys: How many of a map's most frequent keys become inputs, up to 1,000. If not set,
            only the maps in ``columns`` are read, with 32 keys each.
        segments: Divides the test rows for separate metrics: spine columns, features as
            ``"view:feature"``, or a dict of named expressions over both.
        top_k: The k, or several, for precision and recall at k. Defaults to 10.
        item: The spine column of the ranked item, for the popularity baseline. Defaults to the
            entity key that tells a group's rows apart, if there is exactly one.
        offset: An input, as ``"view:feature"``, whose difference from the label the trees learn.
            With the last known value, a forecast can follow a trend. For XGBoost and one value.
        services: The objects that were passed as ``service`` and ``baselines``.
        candidates: Makes a ranking model find its own items, so that it can be asked for the best
            ``k``. The spine's rows are then users, and its ``Label`` is by user and item.
        metrics: Further metrics to record, which ``Gates(limits=…)`` can name.
        module: Your own network: a PyTorch or Lightning module's class, or a function that builds
            one. It is called with the inputs' sizes, and with the ``parameters`` that it names.
        loss: A function of the module's outputs and the labels. The default depends on ``answer``.
        encodings: ``Tokens``, ``Image`` or ``Bytes`` for the module's string columns, by name.
        start_from: The version whose training continues, such as ``"@champion"``.
        requirements: The packages that training needs, such as ``lightning==2.6.6``.
        partition_by: A key, a request field or a ``"view:feature"``. Each of its values gets a
            model of its own, if that is better than the global model on the validation rows.
        min_rows: The fewest training rows with which a value gets a model. Defaults to 500.
    """

    family: str
    service: str | Features
    spine: Spine
    split: Split
    columns: Mapping[str, Expr] | None = None
    parameters: Mapping[str, Any] = field(default_factory=dict)
    rounds: int = 300
    early_stopping: int = 20
    report_every: int | None = None
    seed: int = 0
    metric: str | Metric = ""
    gates: Gates = field(default_factory=Gates)
    segments: Segments = ()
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
    answer: str | Mapping[str, str] = ""
    quantiles: tuple[float, ...] = (0.1, 0.5, 0.9)
    step_resources: Mapping[str, Resources] = field(default_factory=dict)
    without: tuple[str, ...] = ()
    half_life: int = 0
    refit: bool | Literal["all"] = False
    map_keys: int = 0
    top_k: int | tuple[int, ...] = ()
    item: str = ""
    offset: str = ""
    services: tuple[FeatureService, ...] = field(default=(), repr=False)
    candidates: Candidates | None = None
    metrics: tuple[str | Metric, ...] = ()
    module: Callable[..., Any] | None = None
    loss: Callable[..., Any] | None = None
    encodings: Mapping[str, Encoding] = field(default_factory=dict)
    start_from: str = ""
    requirements: tuple[str, ...] = ()
    partition_by: str = ""
    min_rows: int | None = None

    def __post_init__(self) -> None:
        set_fields(self, **service_fields(self.family, self.service, self.baselines, self.services))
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
        if self.module is not None and self.framework == "xgboost":  # the default
            set_fields(self, framework="torch")
        set_fields(self, report_every=self.report_interval, requirements=tuple(self.requirements))
        if not _FAMILY_PATTERN.fullmatch(self.family):
            raise DefinitionError(
                f"{self.family!r} is not a valid model family",
                "Use a lowercase name of the form project.problem.",
            )
        if self.framework not in FRAMEWORKS:
            raise DefinitionError(
                f"{self.family}: unknown framework {self.framework!r}",
                did_you_mean(self.framework, FRAMEWORKS, "frameworks"),
            )
        for name in read_space(self.search)[1]:
            raise DefinitionError(
                f"{self.family}: the search range for {name} has a single value",
                "Move it to parameters, or use a range like 2..8.",
            )
        for name in ("rounds", "report_every"):
            if getattr(self, name) < 1:
                raise DefinitionError(f"{self.family}: {name} must be at least 1")
        for name in self.step_resources:
            if name not in STEPS:
                raise DefinitionError(
                    f"{self.family} has no step {name!r}", did_you_mean(name, STEPS, "steps")
                )
        if isinstance(self.map_keys, bool) or not 0 <= self.map_keys <= MAX_GATHERED_KEYS:
            raise DefinitionError(
                f"{self.family}: map_keys must be a number from 0 to {MAX_GATHERED_KEYS:,}",
                "For example, map_keys=32 reads the 32 most frequent keys of each map.",
            )
        for name, column in (self.columns or {}).items():
            reject_functions(f"{self.family}: column {name!r}", column)
        has_own_code = bool(self.module or self.train)
        check_output_kinds(self.family, self.answer, self.spine.label, has_own_code=has_own_code)
        self._set_candidates()
        check_network_fields(
            self.family,
            self.module,
            framework=self.framework,
            kind=self.answer_kind,
            loss=self.loss,
            encodings=self.encodings,
        )
        self._check_language_settings()
        self._check_output_type()
        self._check_refit_settings()
        self._check_offset()
        self._check_ranking_settings()
        check_partition_fields(
            self.family,
            self.partition_by,
            self.min_rows,
            framework=self.framework,
            kind=self.answer_kind,
            start_from=self.start_from,
        )
        if not self.metric:
            object.__setattr__(self, "metric", self.default_metric)
        segment_expressions(self.segments)
        set_fields(self, metrics=tuple(self.metrics))
        self._check_metrics()
        self._check_weight()
        self._check_gates()
        record_creation(self)

    def _check_metrics(self) -> None:
        names = dict.fromkeys([*self.kind.metrics, *self.top_k_metrics])
        for metric in (self.metric, *self.metrics):
            if metric not in names if isinstance(metric, str) else not self._scores_rows:
                raise DefinitionError(
                    f"{self.family}: metric {str(metric)!r} is not supported for "
                    f"answer={self.answer or self.answer_kind!r}",
                    f"Choose one of {', '.join(names)}. A copy of a model keeps its metric=.",
                )
        by_name: dict[str, Metric] = {}
        for custom in self.custom_metrics:
            if by_name.setdefault(custom.name, custom) != custom:
                raise DefinitionError(
                    f"{self.family} has two metrics named {custom}", "Rename one of them."
                )

    def _check_weight(self) -> None:
        if self.spine.weight is None:
            return
        if not self._scores_rows:
            raise DefinitionError(
                f"{self.family}: a {self.answer_kind} model does not support Spine(weight=…)",
                "Remove weight=.",
            )
        for metric in self.custom_metrics:
            if not metric.supports_weights:
                raise DefinitionError(
                    f"{self.family} has weighted rows, but metric {metric} cannot take weights",
                    "Add the parameter sample_weight to its function, or define it with per_row=.",
                )

    def _check_gates(self) -> None:
        """Refuses the gates that would have nothing to check."""
        gates = self.gates
        if gates.each_segment is not None and not self.segments:
            raise DefinitionError(
                f"{self.family} has the gate each_segment, but no segments",
                'Add them to the model, as in segments=("city",), or remove each_segment.',
            )
        if gates.each_output is not None and self.answer_kind not in ("values", "quantiles"):
            raise DefinitionError(
                f"{self.family}: each_output needs answer='values' or answer='quantiles'",
                "Remove each_output.",
            )
        names = [*map(str, (self.metric, *self.metrics))]
        for name in gates.limits or ():
            if name not in names:
                raise DefinitionError(
                    f"{self.family}: the gates limit {name!r}, which is not in the model's metrics",
                    f"Add it to metrics=. The model now has {', '.join(names)}.",
                )

    def _set_candidates(self) -> None:
        if self.candidates is None:
            return
        if self.answer not in ("", "ranking") or self.framework == "language":
            raise DefinitionError(
                f"{self.family}: only a ranking model has candidates", 'Set answer="ranking".'
            )
        check_spine(self.family, self.candidates.item, self.spine, self.split.columns)
        set_fields(self, answer="ranking", item=self.candidates.item)

    def _check_language_settings(self) -> None:
        """Refuses the fields that would have no effect on a language model."""
        if self.framework != "language":
            if self.answer == "text":
                raise DefinitionError(
                    f"{self.family}: only a language model writes text", 'Set framework="language".'
                )
            return
        names = [name for name in _NOT_FOR_LANGUAGE if getattr(self, name)]
        names += ["answer"] * (self.answer not in ("", "text"))
        names += ["objective"] * ("objective" in self.parameters)
        names += ["Spine(served=…)"] * bool(self.spine.served)
        names += ["delayed labels"] * self.spine.has_delay
        names += ["max_calibration_error"] * (self.gates.max_calibration_error is not None)
        if names:
            raise DefinitionError(
                f"{self.family}: a language model does not support {names[0]}", "Remove it."
            )

    def _check_ranking_settings(self) -> None:
        """Validates the ``top_k`` and ``item`` settings."""
        if isinstance(self.top_k, bool) or not all(0 < k < 10**9 for k in self._cutoffs):
            raise DefinitionError(
                f"{self.family}: top_k={self.top_k} is not a valid number of items",
                "Pass a positive number or several, such as top_k=(5, 20).",
            )
        if self._cutoffs and self.answer_kind not in RANKED_KINDS:
            raise DefinitionError(
                f"{self.family}: top_k applies only to ranking and retrieval",
                'Remove it, or set answer="ranking" and Spine(group=…).',
            )
        if self.item and self.answer_kind != "ranking":
            raise DefinitionError(
                f"{self.family}: item applies only to ranking",
                "Remove it. For retrieval, the label is the item.",
            )

    def _check_refit_settings(self) -> None:
        """Validates the ``refit`` and ``half_life`` settings."""
        if not isinstance(self.refit, bool) and not self.refits_all:
            raise DefinitionError(
                f"{self.family}: refit must be 'all', true or false, not {self.refit!r}"
            )
        if not self.half_life:
            return
        half_life = validate_duration(self.family, "half_life", self.half_life, SECOND)
        set_fields(self, half_life=half_life)
        if self.spine.time == ARRIVAL_COLUMN:
            raise DefinitionError(
                f"{self.family} has a half_life, but its spine has no time column",
                "Set the timestamp column with Spine(time=…), or remove half_life.",
            )
        if self.framework not in ("xgboost", "lightgbm") or self.answer_kind == "ranking":
            raise DefinitionError(
                f"{self.family}: half_life needs xgboost or lightgbm, and does not support ranking",
                "Remove half_life, and shorten the training period instead.",
            )

    def _check_offset(self) -> None:
        """Refuses an offset that a tree cannot add to the prediction."""
        if self.offset and not (
            (self.framework, self.answer_kind) == ("xgboost", "value")
            and self.objective in _ADDITIVE_OBJECTIVES
            and self.parameters.get("booster", "gbtree") == "gbtree"
        ):
            raise DefinitionError(
                f"{self.family}: offset needs XGBoost's gbtree, answer='value' and one of the "
                f"objectives {', '.join(_ADDITIVE_OBJECTIVES)}",
                "Remove offset, or add --set offset=none.",
            )

    def _check_output_type(self) -> None:
        """Checks that the output type, objective, label and group are compatible."""
        if isinstance(self.answer, str) and self.answer and self.answer not in OUTPUT_KINDS:
            raise DefinitionError(
                f"{self.family}: unknown answer type {self.answer!r}",
                did_you_mean(self.answer, OUTPUT_KINDS, "kinds of answers"),
            )
        kind = "text" if self.framework == "language" else kind_for_objective(self.objective)
        if kind != self.answer_kind and (kind, self.answer_kind) != ("value", "values"):
            raise DefinitionError(
                f"{self.family}: objective {self.objective} predicts {kind}, not {self.answer}",
                "Remove the objective, or choose one that matches answer=.",
            )
        if not all(0 < level < 1 for level in self.quantiles):
            raise DefinitionError(f"{self.family}: quantiles must be between 0 and 1")
        if self.spine.time == ARRIVAL_COLUMN and not self.split.columns:
            raise DefinitionError(
                f"{self.family} splits its rows by time, but its spine has no time column",
                "Set the timestamp column with Spine(time=…), or use a RandomSplit.",
            )
        if self.spine.horizon and self.answer_kind in ("ranking", "retrieval", "text"):
            raise DefinitionError(
                f"{self.family}: a forecast predicts numbers, probabilities or classes",
                "Remove horizon= from the spine.",
            )
        if self.answer_kind == "ranking" and not self.group_columns:
            raise DefinitionError(
                f"{self.family} is a ranking model, but its spine has no group column",
                "Set Spine(group=...) to the ID column shared by rows that are ranked together.",
            )
        if self.answer_kind == "retrieval" and not self.parameters.get("items"):
            raise DefinitionError(
                f"{self.family} is a retrieval model, but the 'items' parameter is not set",
                "Set framework='torch' and list the item views in parameters={'items': [...]}.",
            )
        if isinstance(self.spine.label, Mapping) != (self.answer_kind == "values"):
            raise DefinitionError(
                f"{self.family}: multiple labels and answer='values' must be used together",
                'Set answer="values" and label={"width": "width_cm", "height": "height_cm"}.',
            )

    @property
    def answer_kind(self) -> str:
        """The model's output type: ``answer`` if set, otherwise inferred from the objective."""
        if self.framework == "language":
            return "text"
        if isinstance(self.answer, Mapping):
            return "values"
        objective = str(self.parameters.get("objective", ""))
        return self.answer or (kind_for_objective(objective) if objective else "probability")

    @property
    def output_kinds(self) -> tuple[str, ...]:
        """The kind of each output in the order of the labels, or () unless one is a probability."""
        if not isinstance(self.answer, Mapping) or "probability" not in self.answer.values():
            return ()
        return tuple(self.answer[name] for name in self.spine.labels())

    @property
    def report_interval(self) -> int:
        """The rounds between checkpoints."""
        return self.default_report_interval if self.report_every is None else int(self.report_every)

    @property
    def default_report_interval(self) -> int:
        """The default of ``report_every``. An epoch of a user's network is too costly to lose."""
        return 1 if self.module else _ROUNDS_PER_REPORT

    @property
    def min_partition_rows(self) -> int:
        """The fewest training rows with which a value of ``partition_by`` gets a model."""
        return self.min_rows or DEFAULT_MIN_ROWS

    @property
    def row_keys(self) -> tuple[str, ...]:
        """The keys of the labels that the spine's table provides: all but a candidate's item."""
        return tuple(k for k in self.spine.entity_columns if not self.candidates or k != self.item)

    @property
    def group_columns(self) -> tuple[str, ...]:
        """The columns whose values are shared by the rows that are ranked together."""
        spine = self.spine
        if self.candidates:
            return (*self.row_keys, spine.time)
        if spine.every is not None and spine.group not in ("", spine.time):
            return spine.group, spine.time
        return (spine.group,) if spine.group else ()

    @property
    def answers_several(self) -> bool:
        """Whether the model has multiple outputs per row."""
        output_counts = {
            "quantiles": len(self.quantiles),
            "values": len(self.spine.labels()),
            "classes": 2,
        }
        return output_counts.get(self.answer_kind, 1) > 1

    @property
    def refits_all(self) -> bool:
        """Whether the registered model is retrained on all rows after it was tested."""
        return self.refit == "all"

    @property
    def _cutoffs(self) -> list[int]:
        return sorted(map(int, self.top_k if isinstance(self.top_k, Collection) else [self.top_k]))

    @property
    def default_metric(self) -> str:
        """The primary metric if none is set."""
        if self.candidates:  # NDCG would reward extra candidates that no user ever sees
            return f"recall_{min(self._cutoffs, default=DEFAULT_TOP_K)}"
        return self.kind.metrics[0]

    @property
    def top_k_metrics(self) -> tuple[str, ...]:
        """The names of precision and recall at each ``top_k``, and at each named metric's k."""
        if self.answer_kind not in RANKED_KINDS:
            return ()
        named = (parse_top_k(str(metric)) for metric in (self.metric, *self.metrics))
        cutoffs = {*self._cutoffs, *(top_k[1] for top_k in named if top_k)} or {DEFAULT_TOP_K}
        return tuple(f"{name}_{k}" for k in sorted(cutoffs) for name in ("precision", "recall"))

    @property
    def _scores_rows(self) -> bool:
        return self.answer_kind in ROW_KINDS

    @property
    def declared_metrics(self) -> tuple[AnyMetric, ...]:
        """The metrics to compute, in addition to the standard ones of the output type."""
        return (*self.top_k_metrics, self.metric, *self.metrics)

    @property
    def custom_metrics(self) -> tuple[Metric, ...]:
        """The metrics that the project's code computes."""
        return tuple(each for each in (self.metric, *self.metrics) if isinstance(each, Metric))

    @property
    def stopping_metric(self) -> AnyMetric:
        """The metric for early stopping."""
        return self.metric if isinstance(self.metric, Metric) else self.kind.loss or self.metric

    @property
    def code_fields(self) -> tuple[str, ...]:
        """The names of the fields that hold the project's functions."""
        metrics = {"metric": [self.metric], "metrics": self.metrics}
        return (
            *(name for name in CODE_FIELDS if getattr(self, name)),
            *(name for name in metrics if any(isinstance(m, Metric) for m in metrics[name])),
        )

    def map_metrics(self, convert: Callable[[Metric], Any]) -> dict[str, Any]:
        """Returns ``metric`` and ``metrics`` by field, with ``convert`` applied to each Metric."""
        primary, *others = (
            convert(each) if isinstance(each, Metric) else each
            for each in (self.metric, *self.metrics)
        )
        return {"metric": primary, "metrics": tuple(others)}

    @property
    def segment_columns(self) -> tuple[str, ...]:
        """The spine columns that the segments read."""
        expressions = segment_expressions(self.segments).values()
        return tuple(dict.fromkeys(name for expr in expressions for name in column_names(expr)))

    @property
    def naive_columns(self) -> tuple[str, ...]:
        """The spine columns that ``Gates(naive=…)`` names."""
        keys = self.gates.naive.entities if self.gates.naive else ()
        return tuple(dict.fromkeys(name for key in keys for name in key))

    @property
    def left_out(self) -> frozenset[str]:
        """The matrix column names that ``without`` excludes."""
        return frozenset(name.replace(":", "__") for name in self.without)

    @property
    def kind(self) -> OutputKind:
        """The default objective and the metrics for the output type, or the first output's."""
        if kinds := self.output_kinds:
            return replace(OUTPUT_KINDS[kinds[0]], objective=OUTPUT_KINDS["values"].objective)
        return OUTPUT_KINDS[self.answer_kind]

    @property
    def objective(self) -> str:
        """The XGBoost name of the objective."""
        return str(self.parameters.get("objective", self.kind.objective))

    @property
    def _has_offset_setting(self) -> bool:
        """False if ``offset`` may be a parameter of a custom step."""
        return bool(self.offset) or not any(getattr(self, step) for step in STEPS)

    def with_settings(self, settings: Mapping[str, Any]) -> CanvasModel:
        """Returns a copy of the model with overrides from ``tondo train --set``.

        ``train_until``, ``validate_until`` and ``test_until`` move the ends of the split.
        ``baselines`` and ``without`` are comma-separated lists. They, ``offset``, ``start_from``
        and ``partition_by`` can be ``none``. Any other name is a parameter of the framework.
        """
        parameters, split_ends = dict(self.parameters), dict[str, Any]()
        changes: dict[str, Any] = {}
        for name, value in settings.items():
            if name in JOB_SETTINGS:
                changes[name] = _parse_int(name, value)
            elif name in _LIST_SETTINGS:
                changes[name] = _parse_names(value)
            elif name == "top_k" and self.answer_kind in RANKED_KINDS:  # LightGBM has one too
                cutoffs = value if isinstance(value, list | tuple) else str(value).split(",")
                changes[name] = tuple(_parse_int(name, str(k)) for k in cutoffs)
            elif (name == "offset" and self._has_offset_setting) or name == "start_from":
                changes[name] = ",".join(_parse_names(value))
            elif name == "partition_by":
                changes[name] = ",".join(_parse_names(value))
                changes |= {} if changes[name] else {"min_rows": None}
            elif name == "min_rows" and _parse_names(
                settings.get("partition_by", self.partition_by)
            ):
                changes[name] = _parse_int(name, value)
            elif name in _FIT_SETTINGS:
                changes[name] = value
            elif name in SPLIT_END_SETTINGS:
                split_ends[name] = _parse_time(name, value)
            elif isinstance(value, int):
                parameters[name] = value if isinstance(value, bool) else _parse_int(name, value)
            else:
                parameters[name] = value
        split = self.split
        if isinstance(split, RollingSplit) and self.spine.has_delay:
            split = split.ending_with_gaps(self.spine.delay, **split_ends)
        else:
            split = split.ending(**split_ends)
        return replace(self, split=split, parameters=parameters, **changes)

    def settings(self) -> dict[str, Any]:
        """Returns all settings that affect the trained model, for its lineage."""
        settings = {name: getattr(self, name) for name in JOB_SETTINGS}
        settings |= {name: value for name in _FIT_SETTINGS if (value := getattr(self, name))}
        if self.offset:
            settings["offset"] = self.offset
        if self.partition_by:
            settings |= {"partition_by": self.partition_by, "min_rows": self.min_partition_rows}
        if self._cutoffs:
            settings["top_k"] = ",".join(map(str, self._cutoffs))
        if self.without:
            settings["without"] = ",".join(self.without)
        return {**self.parameters, "objective": self.objective, **settings, **self.split.ends()}
