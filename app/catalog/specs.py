"""The spec of each kind of resource; unknown fields are rejected by name."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Annotated, Any, Literal, get_args

from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    PlainSerializer,
    SerializationInfo,
    SerializerFunctionWrapHandler,
    ValidationError,
    ValidationInfo,
    field_validator,
    model_serializer,
    model_validator,
)

from tondo.app.catalog.conditions import check
from tondo.app.catalog.cron import check_cron, check_zone
from tondo.app.catalog.validation import Refused, validated
from tondo.app.catalog.version_facts import CHOICES, example_facts, names_in
from tondo.app.errors import BadInput
from tondo.app.times import read_length, read_moment, written
from tondo.features.durations import DAY, days, duration, hours, minutes
from tondo.features.values.naming import did_you_mean
from tondo.features.values.yaml_text import Unquoted, as_json
from tondo.serving.capacity.dedicated_replicas import may_be_apart
from tondo.training.gallery import read_reference

CHAMPION = "champion"
"""The alias of the version in production."""
_VERSION = re.compile(r"[1-9][0-9]{0,17}|[a-z][a-z0-9_-]{0,199}")


def _parsed(read: Callable[[str], int], text: Any) -> Any:
    """What a text says; a number is taken as it is. Pydantic shows no hint beside an error."""
    try:
        return read(text) if isinstance(text, str) else text
    except BadInput as error:
        raise ValueError(f"{error.what}. {error.hint}") from None


def read_duration(value: Any) -> Any:
    """``90s``, ``15min``, ``6h``, ``7d`` in µs; a number is taken as µs."""
    return _parsed(read_length, value)


def read_time(value: Any) -> Any:
    """A time with a time zone in UTC µs, as YAML reads or Python writes it."""
    return _parsed(read_moment, value.isoformat() if isinstance(value, datetime) else value)


def read_version(value: Any) -> Any:
    """A version number from 1 on, or an alias with or without its ``@``."""
    value = value.meaning if isinstance(value, Unquoted) else value
    text = str(value).removeprefix("@")
    if isinstance(value, bool) or not isinstance(value, int | str) or not _VERSION.fullmatch(text):
        raise ValueError(f"{value!r} is neither a version number nor an alias such as @champion")
    return value


def reference_of(version: int | str) -> int | str:
    """The number, or the alias without its ``@``."""
    text = str(version).removeprefix("@")
    return int(text) if text.isdecimal() else text


def _readable(write: Callable[[int], str]) -> PlainSerializer:
    """Writes µs for ``readable_spec`` as people do, else as the number."""

    def show(value: int, info: SerializationInfo) -> int | str:
        return write(value) if info.context == _FOR_PEOPLE else value

    return PlainSerializer(show)


def _refusing(check: Callable[[str], object]) -> AfterValidator:
    """Refuses the texts for which ``check`` raises BadInput."""

    def checked(text: str) -> str:
        try:
            check(text)
        except BadInput as error:
            raise Refused(error.what, error.hint) from None
        return text

    return AfterValidator(checked)


def _at_least_a_day(length: int) -> int:
    if length < DAY:
        raise Refused(f"{duration(length)} is less than a day", "Write it in days, such as 365d.")
    return length


_FOR_PEOPLE = "for people"
Condition = Annotated[str, _refusing(lambda c: check(c, example_facts(), CHOICES) if c else None)]
Cron = Annotated[str, _refusing(lambda cron: check_cron(cron) if cron else None)]
Zone = Annotated[str, _refusing(check_zone)]
Duration = Annotated[int, BeforeValidator(read_duration), Field(ge=0), _readable(duration)]
Moment = Annotated[int, BeforeValidator(read_time), _readable(written)]
Name = Annotated[str, Field(min_length=1, max_length=200)]
Share = Annotated[float, Field(ge=0, le=1)]


class Spec(BaseModel):
    """Base class: rejects unknown fields; a field without a value has its default."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    @model_validator(mode="before")
    @classmethod
    def _without_empty(cls, spec: Any) -> Any:
        if not isinstance(spec, Mapping):
            return spec
        empty = {name for name in cls.model_fields if spec.get(name, "") is None}
        return {name: value for name, value in spec.items() if name not in empty}


_TIER_1_AVAILABILITY = 0.9999


class Slo(Spec):
    """The service levels that a project promises its users.

    For a new project of tier 1, ``availability`` defaults to 0.9999.
    """

    availability: Annotated[float, Field(gt=0, le=1)] = 0.999
    p99_ms: Annotated[float, Field(gt=0)] = 50.0
    freshness: Duration = minutes(5)


Member = Annotated[str, Field(pattern=r"^\S(.{0,198}\S)?$")]
"""A person as single sign-on names them, or ``group:NAME``."""


class ProjectSpec(Spec):
    """A project: its owner, its importance (tier) and its service levels.

    ``members`` have roles for the control API. Everybody may read what ``shared`` names, which can
    be patterns. The prediction logs of its models are kept for ``keep_predictions``, by default for
    ever. ``retention`` has no effect.
    """

    owner: str = ""
    tier: Annotated[int, Field(ge=1, le=4)] = 3
    slo: Slo = Field(default=Slo(), validate_default=True)
    retention: Duration = days(365)
    keep_predictions: Annotated[Duration, AfterValidator(_at_least_a_day)] | None = None
    members: Mapping[Member, Literal["viewer", "developer", "owner"]] = Field(default_factory=dict)
    shared: tuple[Name, ...] = ()

    @field_validator("slo")
    @classmethod
    def _with_default_of_tier(cls, slo: Slo, info: ValidationInfo) -> Slo:
        if info.data.get("tier") != 1 or "availability" in slo.model_fields_set:
            return slo
        return slo.model_copy(update={"availability": _TIER_1_AVAILABILITY})


class QuotaSpec(Spec):
    """The most that a project may use, or each of those that a pattern names (``given``).

    ``trainings`` run at the same time; the hours are those of all trainings in 30 days.
    ``partitions`` are those of all streams. ``tier`` is the most important one that it may choose.
    ``stored_gb`` and ``rows_per_day`` are those of its tables in the lake.
    """

    given: Name
    deployments: Annotated[int, Field(ge=0)] | None = None
    sources: Annotated[int, Field(ge=0)] | None = None
    partitions: Annotated[int, Field(ge=0)] | None = None
    views: Annotated[int, Field(ge=0)] | None = None
    monitors: Annotated[int, Field(ge=0)] | None = None
    schedules: Annotated[int, Field(ge=0)] | None = None
    tier: Annotated[int, Field(ge=1, le=4)] | None = None
    stored_gb: Annotated[float, Field(ge=0)] | None = None
    rows_per_day: Annotated[int, Field(ge=0)] | None = None
    trainings: Annotated[int, Field(ge=0)] | None = None
    cpu_hours: Annotated[float, Field(ge=0)] | None = None
    gpu_hours: Annotated[float, Field(ge=0)] | None = None

    @model_validator(mode="after")
    def _limits_something(self) -> QuotaSpec:
        if not self.model_dump(exclude={"given"}, exclude_none=True):
            raise ValueError("it limits nothing: set for example deployments or cpu_hours")
        return self


class ModelFamilySpec(Spec):
    """A prediction problem with its model versions; created from ``models/*/model.py``.

    ``answer`` is the kind of answers that have several numbers, else "".
    """

    service: Name
    metric: str = ""
    owner: str = ""
    answer: str = ""


class FallbackSpec(Spec):
    """What answers when a model cannot: another model, by its public name, else a constant."""

    model: Annotated[str, Field(max_length=200)] = ""
    constant: Annotated[float, Field(allow_inf_nan=False)] | None = None


class AbortSpec(Spec):
    """How much worse than the current version a new one may be.

    ``errors``, ``degraded`` and ``late`` are additional shares of requests, so 1 allows any number.
    Answers are late after the project's ``slo.p99_ms``. ``scores`` is how far the scores for the
    same requests may be from the current ones, in standard deviations of these. They are compared
    at the end of the shadow stage. ``outcomes`` is the additional share of the mean squared error,
    as soon as it is known how answers turned out.
    """

    errors: Share = 0.01
    degraded: Share = 0.01
    late: Share = 0.05
    scores: Annotated[float, Field(gt=0)] = 1.0
    outcomes: Annotated[float, Field(ge=0)] = 0.05

    @model_serializer(mode="wrap")
    def _as_before(self, write: SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Without the newest field if it is as usual: stored specs that lack it mean the same."""
        data: dict[str, Any] = write(self)
        return {n: v for n, v in data.items() if (n, v) != ("outcomes", 0.05)}


class RolloutSpec(Spec):
    """How a new version takes over from the current one.

    It first scores live requests for the time of ``shadow`` without answering them. Then it answers
    a growing share of units (``steps``, in percent), each for the time of ``every``. ``by`` names
    the entity keys and request fields that identify a unit, by default all keys. A stage ends after
    ``min_requests`` to the new version at the earliest.
    """

    shadow: Duration = hours(1)
    steps: tuple[Annotated[float, Field(gt=0, le=100)], ...] = (5, 25, 100)
    every: Duration = hours(1)
    by: tuple[Name, ...] = ()
    min_requests: Annotated[int, Field(ge=1)] = 100
    abort_if: AbortSpec = AbortSpec()

    @field_validator("steps")
    @classmethod
    def _grow(cls, steps: tuple[float, ...]) -> tuple[float, ...]:
        if list(steps) != sorted(set(steps)):
            raise ValueError("each step must be larger than the one before")
        return steps


class DeploymentSpec(Spec):
    """The version of a family that is served under a public name.

    ``version`` is a number or an alias, which the deployment follows when it moves. With
    ``checked_within``, a new version waits until ``tondo features check`` has passed within that
    time for the current version's features. ``deadline`` applies to requests without one; its
    default depends on the project's tier. ``replicas`` selects the shared ones, the model's
    ``own``, or (``auto``) its own while its load is high. Each of its own may need ``gpus``, also a
    part of one, of a ``gpu_type`` as Ray names it, and ``memory_gb``. ``part`` is the side of two
    towers whose vectors are served, ``query`` or ``item``. Without a ``rollout``, a new version
    answers all requests at once.
    """

    family: Name
    version: Annotated[int | str, BeforeValidator(read_version)] = CHAMPION
    model: str = ""
    checked_within: Annotated[Duration, Field(gt=0)] | None = None
    fallback: FallbackSpec = FallbackSpec()
    deadline: Annotated[Duration, Field(gt=0)] | None = None
    replicas: Literal["shared", "own", "auto"] = "shared"
    gpus: Annotated[float, Field(ge=0)] = 0
    gpu_type: str = ""
    memory_gb: Annotated[float, Field(ge=0)] = 0
    part: str = ""
    rollout: RolloutSpec | None = None

    @field_validator("replicas")
    @classmethod
    def _can_be_apart(cls, replicas: str, info: ValidationInfo) -> str:
        model = info.data.get("model") or info.data.get("family", "")
        if replicas != "shared" and not may_be_apart(model):
            raise ValueError(
                f"{model!r} cannot have replicas of its own: give it a name (model) of letters, "
                "digits, dots, underscores and hyphens"
            )
        return replicas

    @field_validator("gpus")
    @classmethod
    def _are_whole_or_shared(cls, gpus: float) -> float:
        if gpus > 1 and gpus != int(gpus):
            raise ValueError("a replica needs a fraction of one GPU, or several whole ones")
        return gpus

    @model_validator(mode="after")
    def _needs_its_own(self) -> DeploymentSpec:
        if self.gpu_type and not self.gpus:
            raise ValueError("gpu_type names a GPU, but gpus says that none is needed: add gpus: 1")
        if self.replicas == "shared" and (self.gpus or self.memory_gb):
            raise ValueError("only replicas of its own can have more: add replicas: own")
        return self

    @model_serializer(mode="wrap")
    def _as_before(self, write: SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Without what it does not need: stored specs that lack these fields mean the same."""
        data: dict[str, Any] = write(self)
        return {n: v for n, v in data.items() if v or n not in ("gpus", "gpu_type", "memory_gb")}

    @field_validator("part")
    @classmethod
    def _has_no_fallback(cls, part: str, info: ValidationInfo) -> str:
        if part and info.data.get("fallback", FallbackSpec()) != FallbackSpec():
            raise ValueError("vectors of another model cannot replace those of a part: no fallback")
        return part

    @property
    def reference(self) -> int | str:
        """The number, or the alias without its ``@``."""
        return reference_of(self.version)

    @property
    def served_as(self) -> str:
        """The name in ``/v1/models/{model}``."""
        return self.model or self.family


class MonitorSpec(Spec):
    """What to compare with the training data, and when a difference counts as drift.

    ``rows`` are those with labels, whose features are joined as for training, or the answered
    requests (``served``), with the features that the model got.
    ``segment`` is a column to split by: each of its values is also compared with its own training
    rows. ``freshness`` is the maximum age of each source's newest event. A running platform checks
    ``every`` so often, 0 for never.
    """

    family: Name
    rows: Literal["labelled", "served"] = "labelled"
    columns: tuple[str, ...] = ("*",)
    segment: str = ""
    freshness: Annotated[Duration, Field(gt=0)] | None = None
    window: Duration = days(30)
    every: Duration = days(1)
    alpha: Annotated[float, Field(gt=0, lt=1)] = 0.01
    min_effect: Annotated[float, Field(ge=0)] = 0.1
    min_rows: Annotated[int, Field(ge=1)] = 100


ALERT, DRIFT, SCHEDULE = "alert", "drift", "schedule"
"""What a rule can act on besides events of versions."""


class RuleSpec(Spec):
    """What the platform does automatically, when, and how often at most for each model family.

    ``given`` is a monitor if ``when`` is ``drift``, else a family. It can be a pattern, and then
    ``labels`` can narrow it down to the projects and deployments that have them. ``only_if`` is a
    condition on the version concerned (``conditions``). ``min_share`` is the share of the monitored
    columns that must have drifted. ``promote`` moves the ``alias``.
    """

    given: Name
    labels: Mapping[str, str] = Field(default_factory=dict)
    when: Literal[
        "drift",
        "version",
        "labelled",
        "champion",
        "rolled_out",
        "rolled_back",
        "alert",
        "schedule",
    ] = "drift"
    cron: Cron = ""
    timezone: Zone = "UTC"
    only_if: Condition = ""
    then: Literal["alert", "retrain", "promote", "deploy", "retire"] = "alert"
    alias: Annotated[str, Field(pattern=r"^[a-z][a-z0-9_-]*$")] = CHAMPION
    cool_down: Duration = days(1)
    budget: Annotated[int, Field(ge=0)] = 4
    budget_window: Duration = days(30)
    min_share: Annotated[float, Field(ge=0, le=1)] = 0.0
    dry_run: bool = False

    @model_validator(mode="before")
    @classmethod
    def _has_limits(cls, spec: Any) -> Any:
        """Only trainings and drift have a cool-down unless one is set."""
        if not isinstance(spec, Mapping):
            return spec
        known = {name: value for name, value in spec.items() if value is not None}
        is_slow = known.get("when", DRIFT) == DRIFT or known.get("then") == "retrain"
        return known if is_slow else {"cool_down": 0, "budget": 100, **known}

    @field_validator("only_if")
    @classmethod
    def _can_hold(cls, condition: str, info: ValidationInfo) -> str:
        """Refuses what is never known when the rule looks at it."""
        names, when = names_in(condition) if condition else (), info.data.get("when")
        if when != ALERT and "alert" in names:
            raise Refused(f"there is no alert with when: {when}", "Use when: alert.")
        if when == "version" and any(name.startswith("labels") for name in names):
            raise Refused("a new version has no labels yet", "Use when: labelled.")
        return condition

    @model_validator(mode="after")
    def _is_consistent(self) -> RuleSpec:
        if (self.when == SCHEDULE) != bool(self.cron):
            raise Refused("when: schedule and cron need each other", "Set both or neither.")
        if self.when != DRIFT and self.min_share:
            raise Refused("min_share belongs to when: drift", "Use only_if for other events.")
        if self.when == DRIFT and self.only_if:
            raise Refused("only_if does not apply to drift", "Use min_share.")
        if self.when == DRIFT and self.then not in ("alert", "retrain"):
            raise Refused(f"drift cannot {self.then} a version", "Use then: alert or retrain.")
        return self


class ScheduleSpec(Spec):
    """When to train a family: by ``cron`` in a time zone, after new data, after other models.

    ``upstream`` names families, or their aliases as ``family@alias``. ``cool_down`` is the least
    time between a run and the next one for a change. A time that passed while the platform was down
    or the last run was still going on is ``missed``: the schedule makes up for the last of them, or
    skips them. A schedule with a ``view`` in place of a family materializes that view by ``cron``.
    """

    family: str = ""
    view: str = ""
    cron: Cron = ""
    timezone: Zone = "UTC"
    new_data: bool = False
    upstream: tuple[Annotated[Name, _refusing(read_reference)], ...] = ()
    cool_down: Duration = days(1)
    missed: Literal["run", "skip"] = "run"
    promote: bool = False
    settings: Annotated[Mapping[str, Any], BeforeValidator(as_json)] = Field(default_factory=dict)

    @model_validator(mode="after")
    def _has_a_reason(self) -> ScheduleSpec:
        if bool(self.family) == bool(self.view):
            raise ValueError("set either family, to train it, or view, to materialize it")
        if self.view and (self.new_data or self.upstream or self.promote or self.settings):
            raise ValueError("new_data, upstream, promote and settings need a family")
        if self.view and not self.cron:
            raise ValueError("it never materializes: set cron")
        if not (self.cron or self.new_data or self.upstream):
            raise ValueError("it never trains: set cron, new_data or upstream")
        if self.family in [read_reference(name)[0] for name in self.upstream]:
            raise ValueError(f"{self.family} cannot be upstream of itself")
        return self


OF_LOG = ("latency_ms", "degraded")
"""Metrics of an experiment that the prediction log has."""
QUALITY = "quality"
"""The first metric of ``OF_MODEL`` that fits a model's answers."""
OF_MODEL = ("logloss", "rmse", "pinball", "ndcg", "brier", "mae", "accuracy")
"""The metrics of a model that a few rows determine. An AUC, say, needs rows of both outcomes."""


class ArmSpec(Spec):
    """One version in an experiment, and the share of all units that it answers.

    Without a ``version``, it is the one that answers everybody when the experiment begins.
    """

    name: Annotated[str, Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9_-]{0,60}$")]
    version: Annotated[int | str, BeforeValidator(read_version)] | None = None
    share: Annotated[float, Field(gt=0, le=1)] = 0.5


class MetricSpec(Spec):
    """What an experiment compares, as one number for each unit.

    With a ``table`` of the lake, it is the ``sum`` or ``mean`` of a ``column`` over the unit's rows
    ``within`` that time after its first answer, or whether it has ``any``. ``time`` is the column
    with the time of a row, by default the event time of the table's source. Without a table,
    ``name`` is one of those in ``OF_LOG`` and ``OF_MODEL``, or ``quality``.
    """

    name: Name
    table: str = ""
    column: str = ""
    time: str = ""
    per_unit: Literal["sum", "mean", "any"] = "sum"
    within: Annotated[Duration, Field(gt=0)] = days(1)
    better: Literal["higher", "lower"] = "higher"

    @model_validator(mode="after")
    def _is_complete(self) -> MetricSpec:
        if self.table and self.per_unit != "any" and not self.column:
            raise ValueError(f"{self.name}: set the column of {self.table} to compare")
        if not self.table and (self.column or self.time):
            raise ValueError(f"{self.name}: set the table that has the column")
        if not self.table and self.name not in (*OF_LOG, QUALITY, *OF_MODEL):
            known = ", ".join((*OF_LOG, QUALITY, *OF_MODEL))
            raise ValueError(f"{self.name!r} needs a table; without one, there are {known}")
        return self

    @property
    def until_known(self) -> int:
        """How long after a unit's first answer its number is known (µs)."""
        # The outcome of the last answer that counts may take as long again.
        return self.within * (1 if self.table or self.name in OF_LOG else 2)


class ExperimentSpec(Spec):
    """Compares versions of a model on the units that it answers.

    The first of the ``arms`` is the control, the first of the ``metrics`` decides, and the others
    must not get worse. ``by`` names the entity keys and request fields that identify a unit, by
    default all keys. Experiments in one ``layer`` never share a unit. With ``shadow``, the second
    arm scores the same requests as the current version, but never answers. With ``adapt``, the
    shares move so often towards the arms that do better in the first metric. An arm that fails more
    often than the control ends the experiment (``abort_if``). A difference is reported by mistake
    with a probability of ``alpha`` at most, and intervals are narrowest after so many ``units``.
    """

    model: Name
    arms: Annotated[tuple[ArmSpec, ...], Field(min_length=2)]
    metrics: Annotated[tuple[MetricSpec, ...], Field(min_length=1)] = (MetricSpec(name="quality"),)
    by: tuple[Name, ...] = ()
    layer: str = ""
    shadow: bool = False
    start: Moment | None = None
    stop: Moment | None = None
    adapt: Annotated[Duration, Field(gt=0)] | None = None
    abort_if: AbortSpec = AbortSpec()
    alpha: Annotated[float, Field(gt=0, lt=1)] = 0.05
    units: Annotated[int, Field(ge=1)] = 10_000

    @model_validator(mode="after")
    def _is_consistent(self) -> ExperimentSpec:
        for what, parts in (("arm", self.arms), ("metric", self.metrics)):
            names = [part.name for part in parts]
            if len(set(names)) < len(names):
                raise ValueError(f"two {what}s have the same name")
        if not self.shadow and sum(arm.share for arm in self.arms) > 1 + 1e-9:
            raise ValueError("the shares of the arms add up to more than 1")
        if self.shadow and (len(self.arms) > 2 or any(metric.table for metric in self.metrics)):
            raise ValueError("a shadow changes nothing: use two arms, and metrics without a table")
        if self.shadow and self.adapt:
            raise ValueError("a shadow has no share that could adapt")
        slowest = max(self.metrics, key=lambda metric: metric.until_known)
        if self.adapt and self.adapt <= slowest.until_known:
            known = f"{slowest.name} is only known after {duration(slowest.until_known)}"
            raise ValueError(f"{known}, so no unit would count: adapt less often")
        if self.start is not None and self.stop is not None and self.stop <= self.start:
            raise ValueError("it stops before it starts")
        return self


def _read_allowed(values: Any) -> Any:
    """Of unquoted values, ``0.40`` and ``1e3`` are numbers, but ``NO`` and ``010`` are text."""
    if not isinstance(values, list):
        return values
    return [v.meaning if isinstance(v, Unquoted) and _is_number(v) else v for v in values]


def _is_number(value: Unquoted) -> bool:
    is_code = value.isdecimal()  # which has leading zeros, or it would be an int already
    return type(value.meaning) in (int, float) and not is_code


Allowed = Annotated[tuple[str | float, ...], BeforeValidator(_read_allowed), Field(min_length=1)]


class PartSpec(Spec):
    """A model of a chain, by its public name.

    ``reads`` names request fields that get the answer of an earlier part: ``{risk: fraud}``. It is
    asked for rows that fulfil all conditions in ``when``, and not those in ``unless``:
    ``{fraud: [0.4, 0.6]}`` are numbers between these, ``{country: [DE, AT]}`` one of these texts.
    """

    name: Name
    model: Name
    reads: Mapping[str, Name] = Field(default_factory=dict)
    when: Mapping[str, Allowed] = Field(default_factory=dict)
    unless: Mapping[str, Allowed] = Field(default_factory=dict)


class ChainSpec(Spec):
    """Several models that answer together under one public name, by default that of the chain.

    The answer to a row is that of the last part that was asked, or the mean by ``weights``.
    """

    model: str = ""
    parts: Annotated[tuple[PartSpec, ...], Field(min_length=2)]
    weights: Mapping[str, Annotated[float, Field(gt=0)]] = Field(default_factory=dict)

    @model_validator(mode="after")
    def _is_in_order(self) -> ChainSpec:
        earlier = list[str]()
        for part in self.parts:
            if part.name in earlier:
                raise ValueError(f"two parts are called {part.name!r}")
            for name in part.reads.values():
                if name not in earlier:
                    hint = did_you_mean(name, earlier, "earlier parts")
                    raise ValueError(
                        f"{part.name} reads {name!r}, which is not an earlier part. {hint}"
                    )
            earlier.append(part.name)
        if unknown := [name for name in self.weights if name not in earlier]:
            raise ValueError(f"{unknown[0]!r} has a weight, but is not a part")
        return self


class RunSpec(Spec):
    """One training run, as it was requested."""

    model: Name
    settings: Mapping[str, Any] = Field(default_factory=dict)
    job: str = ""
    why: str = ""


SPECS: Mapping[str, type[Spec]] = {
    "Chain": ChainSpec,
    "Deployment": DeploymentSpec,
    "Experiment": ExperimentSpec,
    "ModelFamily": ModelFamilySpec,
    "Monitor": MonitorSpec,
    "Project": ProjectSpec,
    "Quota": QuotaSpec,
    "Rule": RuleSpec,
    "Run": RunSpec,
    "Schedule": ScheduleSpec,
}


def checked_spec(kind: str, name: str, spec: Mapping[str, Any]) -> dict[str, Any]:
    """The spec with its defaults, as JSON-able data; BadInput names the wrong field.

    The default availability of tier 1 is left out, because only a plan can choose it.
    """
    try:
        checked = validated(SPECS[kind], dict(spec))
    except ValidationError as error:
        first = _worst(error)
        place = ".".join(["spec", *(str(part) for part in first["loc"])])
        what = _MESSAGES.get(first["type"], first["msg"].removeprefix("Value error, "))
        raise BadInput(f"{kind}/{name}: {place}: {what}", _hint(kind, first)) from error
    data = checked.model_dump(mode="json")
    is_tier_1 = isinstance(checked, ProjectSpec) and checked.tier == 1
    if is_tier_1 and (spec.get("slo") or {}).get("availability") is None:
        del data["slo"]["availability"]
    return data


def wrong_field(error: BadInput) -> tuple[int | str, ...] | None:
    """The path in the spec of what ``checked_spec`` rejected; None if that was something else."""
    cause = error.__cause__
    return tuple(_worst(cause)["loc"]) if isinstance(cause, ValidationError) else None


def _worst(error: ValidationError) -> Mapping[str, Any]:
    """The first error, but an unknown field rather than the one that is therefore missing."""
    return min(error.errors(), key=lambda each: each["type"] != "extra_forbidden")


def readable_spec(kind: str, spec: Mapping[str, Any]) -> dict[str, Any]:
    """A checked spec with its defaults and with times and durations as people write them."""
    return SPECS[kind].model_validate(dict(spec)).model_dump(mode="json", context=_FOR_PEOPLE)


_MESSAGES = {"extra_forbidden": "there is no such field", "missing": "it is missing"}


def _hint(kind: str, error: Mapping[str, Any]) -> str:
    cause = error.get("ctx", {}).get("error")
    if isinstance(cause, Refused):
        return cause.hint
    *way, last = (str(part) for part in error["loc"] or ("spec",))
    known, where = SPECS[kind].model_fields, kind
    for part in way:
        inner = known[part].annotation if part in known else None
        for each in (inner, *get_args(inner)):  # a tuple has the specs of its items
            if isinstance(each, type) and issubclass(each, Spec):
                known, where = each.model_fields, f"{kind} {part}"
    if error["type"] == "extra_forbidden":
        return did_you_mean(last, known, "fields")
    return f"Known fields of {where}: {', '.join(sorted(known))}."
