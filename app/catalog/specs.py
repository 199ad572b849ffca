"""Pydantic models that define and validate the spec of each resource kind."""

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

from tondo.app.catalog.conditions import check_condition
from tondo.app.catalog.cron import check_cron, check_time_zone
from tondo.app.catalog.validation import Refused, validate_model
from tondo.app.catalog.version_facts import ALLOWED_VALUES, example_variables, referenced_variables
from tondo.app.errors import BadInput
from tondo.app.times import format_time, parse_time
from tondo.features.durations import (
    DAY,
    SECOND,
    days,
    duration,
    hours,
    minutes,
    parse_duration_or_zero,
)
from tondo.features.findings.codes import CODES
from tondo.features.findings.severities import ALL_WARNINGS
from tondo.features.values.naming import did_you_mean, is_lake_table, names_lake_table
from tondo.features.values.yaml_text import UnquotedScalar, unquoted_to_json
from tondo.serving.capacity.dedicated_replicas import (
    DEFAULT_LIMITS,
    ReplicaLimits,
    ReplicaResources,
    supports_dedicated_replicas,
)
from tondo.training.gallery import read_reference

CHAMPION = "champion"
"""The alias of the version in production."""
_VERSION_PATTERN = re.compile(r"[1-9][0-9]{0,17}|[a-z][a-z0-9_-]{0,199}")


def _parse_string(parse: Callable[[str], int], value: Any) -> Any:
    """Applies ``parse`` to a string value; returns values of other types unchanged.

    Error hints are appended to the message, because Pydantic would otherwise drop them.
    """
    try:
        return parse(value) if isinstance(value, str) else value
    except BadInput as error:
        raise ValueError(f"{error.what}. {error.hint}") from None


def coerce_duration(value: Any) -> Any:
    """Parses a duration such as ``90s`` or ``7d`` into µs. Bare numbers are treated as µs."""
    return _parse_string(parse_duration_or_zero, value)


def coerce_timestamp(value: Any) -> Any:
    """Parses a timezone-aware datetime or timestamp string into UTC µs."""
    return _parse_string(parse_time, value.isoformat() if isinstance(value, datetime) else value)


def validate_version(value: Any) -> Any:
    """Validates a positive version number, or an alias with an optional ``@``."""
    value = value.meaning if isinstance(value, UnquotedScalar) else value
    text = str(value).removeprefix("@")
    if (
        isinstance(value, bool)
        or not isinstance(value, int | str)
        or not _VERSION_PATTERN.fullmatch(text)
    ):
        raise ValueError(f"{value!r} is neither a version number nor an alias such as @champion")
    return value


def parse_version_reference(version: int | str) -> int | str:
    """Parses a version reference into a version number or an alias name (without ``@``)."""
    text = str(version).removeprefix("@")
    return int(text) if text.isdecimal() else text


def _readable_serializer(formatter: Callable[[int], str]) -> PlainSerializer:
    """Returns a serializer that emits raw µs, or a formatted string for ``readable_spec``."""

    def serialize(value: int, info: SerializationInfo) -> int | str:
        return formatter(value) if info.context == _READABLE_CONTEXT else value

    return PlainSerializer(serialize)


def _string_validator(check: Callable[[str], object]) -> AfterValidator:
    """Returns a validator that rejects strings for which ``check`` raises BadInput."""

    def validate(text: str) -> str:
        try:
            check(text)
        except BadInput as error:
            raise Refused(error.what, error.hint) from None
        return text

    return AfterValidator(validate)


def _require_at_least_one_day(duration_us: int) -> int:
    if duration_us < DAY:
        raise Refused(
            f"must be at least one day, got {duration(duration_us)}", "Use a duration such as 365d."
        )
    return duration_us


_READABLE_CONTEXT = "for people"
ConditionExpression = Annotated[
    str,
    _string_validator(
        lambda c: check_condition(c, example_variables(), ALLOWED_VALUES) if c else None
    ),
]
CronExpression = Annotated[str, _string_validator(lambda cron: check_cron(cron) if cron else None)]
TimeZoneName = Annotated[str, _string_validator(check_time_zone)]
Duration = Annotated[
    int, BeforeValidator(coerce_duration), Field(ge=0), _readable_serializer(duration)
]
SpecTimestamp = Annotated[int, BeforeValidator(coerce_timestamp), _readable_serializer(format_time)]
Name = Annotated[str, Field(min_length=1, max_length=200)]
Proportion = Annotated[float, Field(ge=0, le=1)]


class Spec(BaseModel):
    """Base class for specs. Unknown fields are rejected, and null fields use their defaults."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    @model_validator(mode="before")
    @classmethod
    def _drop_null_fields(cls, spec: Any) -> Any:
        if not isinstance(spec, Mapping):
            return spec
        null_fields = {name for name in cls.model_fields if spec.get(name, "") is None}
        return {name: value for name, value in spec.items() if name not in null_fields}


_TIER_1_AVAILABILITY = 0.9999


class Slo(Spec):
    """A project's service level objectives (SLOs).

    For new tier 1 projects, ``availability`` defaults to 0.9999.

    Attributes:
        availability: The fraction of requests that must succeed.
        p99_ms: The latency that 99% of the responses must not exceed.
        freshness: How long a source may go without an event. The default applies only to sources
            with a stream.
    """

    availability: Annotated[float, Field(gt=0, le=1)] = 0.999
    p99_ms: Annotated[float, Field(gt=0)] = 50.0
    freshness: Duration = minutes(5)


MemberName = Annotated[str, Field(pattern=r"^\S(.{0,198}\S)?$")]
"""A single sign-on user name, or ``group:NAME``."""


def _require_known_code(selector: str) -> str:
    if (code := selector.partition(":")[0]) not in (*CODES, ALL_WARNINGS):
        raise ValueError(f"unknown code {code!r}. {did_you_mean(code, CODES, 'codes')}")
    return selector


class FindingsSpec(Spec):
    """The findings whose severity a project changes, each as ``CODE`` or ``CODE:SUBJECT``.

    Attributes:
        acknowledge: Findings that are expected, and not printed. This overrides ``error``.
        error: Findings that fail a command. The code ``all`` selects every warning.
    """

    acknowledge: tuple[Annotated[str, AfterValidator(_require_known_code)], ...] = ()
    error: tuple[Annotated[str, AfterValidator(_require_known_code)], ...] = ()


class ProjectSpec(Spec):
    """A project's owner, criticality tier and SLOs.

    Attributes:
        owner: The team or person who is responsible.
        tier: How critical the project is, from 1 (most) to 4.
        slo: The service level objectives.
        retention: Accepted but ignored.
        keep_predictions: The retention period for prediction logs. Unlimited by default.
        members: The control API role of each member.
        shared: Names or patterns of the resources that all users may read.
        findings: The findings to acknowledge, or to treat as errors.
    """

    owner: str = ""
    tier: Annotated[int, Field(ge=1, le=4)] = 3
    slo: Slo = Field(default=Slo(), validate_default=True)
    retention: Duration = days(365)
    keep_predictions: Annotated[Duration, AfterValidator(_require_at_least_one_day)] | None = None
    members: Mapping[MemberName, Literal["viewer", "developer", "owner"]] = Field(
        default_factory=dict
    )
    shared: tuple[Name, ...] = ()
    findings: FindingsSpec | None = None

    @model_serializer(mode="wrap")
    def _omit_defaults(self, write: SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Omits unset ``findings``, so that older stored specs compare equal."""
        return {name: value for name, value in write(self).items() if name != "findings" or value}

    @field_validator("slo")
    @classmethod
    def _apply_tier_default(cls, slo: Slo, info: ValidationInfo) -> Slo:
        if info.data.get("tier") != 1 or "availability" in slo.model_fields_set:
            return slo
        return slo.model_copy(update={"availability": _TIER_1_AVAILABILITY})


class QuotaSpec(Spec):
    """Per-project usage limits.

    Attributes:
        given: The name or pattern of the projects that the quota applies to.
        deployments: The maximum number of deployments.
        sources: The maximum number of sources.
        partitions: The maximum number of partitions across all streams.
        views: The maximum number of views.
        monitors: The maximum number of monitors.
        schedules: The maximum number of schedules.
        tier: The most critical tier allowed.
        stored_gb: The maximum total size of the project's lake tables.
        rows_per_day: The maximum number of rows added to those tables per day.
        trainings: The maximum number of concurrent training runs.
        cpu_hours: The CPU hours allowed for training in 30 days.
        gpu_hours: The GPU hours allowed for training in 30 days.
        serving_cpus: The CPUs that dedicated replicas may reserve at their maximum count.
        serving_gpus: The GPUs that dedicated replicas may reserve at their maximum count.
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
    serving_cpus: Annotated[float, Field(ge=0)] | None = None
    serving_gpus: Annotated[float, Field(ge=0)] | None = None

    @model_serializer(mode="wrap")
    def _omit_defaults(self, write: SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Omits unset serving limits, so that older stored specs compare equal."""
        data: dict[str, Any] = write(self)
        return {n: v for n, v in data.items() if v is not None or not n.startswith("serving_")}

    @model_validator(mode="after")
    def _require_a_limit(self) -> QuotaSpec:
        if not self.model_dump(exclude={"given"}, exclude_none=True):
            raise ValueError("the quota has no limits: add a limit, e.g. deployments or cpu_hours")
        return self


class ModelCodeSpec(Spec):
    """The bundle that has a model's files, and the Git commit that they were applied from."""

    digest: Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]
    commit: Annotated[str, Field(pattern=r"^[0-9a-f]{0,64}$")] = ""
    dirty: bool = True


class ModelFamilySpec(Spec):
    """A group of model versions for one prediction task, defined in ``models/*/model.py``.

    ``answer`` is the output kind for multi-output and language models, and "" for scalar models.
    ``label_delay`` is the time from a prediction until its label is complete, if that is declared.
    ``label_sources`` has the columns that its ``Label`` and regular rows read, by source.
    ``definition`` has the model's fields, and under ``code`` a digest of each file that its
    functions use. ``code`` is what schedules, rules and monitors run.
    """

    service: Name
    metric: str = ""
    owner: str = ""
    answer: str = ""
    label_delay: Duration = 0
    label_sources: dict[Name, tuple[str, ...]] = Field(default_factory=dict)
    definition: dict[str, Any] = Field(default_factory=dict)
    code: ModelCodeSpec | None = None

    @field_validator("definition")
    @classmethod
    def _check_digests(cls, definition: dict[str, Any]) -> dict[str, Any]:
        if not isinstance(definition.get("code", {}), Mapping):
            raise ValueError("its code must map file names to digests")
        return definition

    @model_serializer(mode="wrap")
    def _omit_defaults(self, write: SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Omits newer fields if they are not set, so that older stored specs compare equal."""
        data: dict[str, Any] = write(self)
        optional = ("label_delay", "label_sources", "definition", "code")
        return {n: v for n, v in data.items() if n not in optional or getattr(self, n)}


class FallbackSpec(Spec):
    """Fallbacks for failed predictions. ``model`` is tried first, then ``constant``."""

    model: Annotated[str, Field(max_length=200)] = ""
    constant: Annotated[float, Field(allow_inf_nan=False)] | None = None


class AbortSpec(Spec):
    """Thresholds for aborting when a new version performs worse than the current version.

    ``errors``, ``degraded`` and ``late`` are the allowed increases in the fraction of such
    requests, so 1 disables a limit. A response is late if it exceeds the project's ``slo.p99_ms``.
    ``scores`` limits the difference between scores for the same requests, in standard deviations of
    the current scores, and is checked at the end of the shadow stage. ``outcomes`` is the allowed
    relative increase in mean squared error, checked once outcomes arrive.
    """

    errors: Proportion = 0.01
    degraded: Proportion = 0.01
    late: Proportion = 0.05
    scores: Annotated[float, Field(gt=0)] = 1.0
    outcomes: Annotated[float, Field(ge=0)] = 0.05

    @model_serializer(mode="wrap")
    def _omit_defaults(self, write: SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Omits ``outcomes`` at its default, so that older stored specs compare equal."""
        data: dict[str, Any] = write(self)
        return {n: v for n, v in data.items() if (n, v) != ("outcomes", 0.05)}


class RolloutSpec(Spec):
    """A staged rollout plan: a shadow stage followed by canary steps.

    The new version first scores live requests in shadow mode for the ``shadow`` duration. It then
    serves a growing percentage of units (``steps``), advancing at intervals of ``every``. ``by``
    lists the entity keys and request fields that identify a unit (default: all keys). Each stage
    needs at least ``min_requests`` requests to the new version.

    Attributes:
        abort_if: How much worse the new version may do.
    """

    shadow: Duration = hours(1)
    steps: tuple[Annotated[float, Field(gt=0, le=100)], ...] = (5, 25, 100)
    every: Duration = hours(1)
    by: tuple[Name, ...] = ()
    min_requests: Annotated[int, Field(ge=1)] = 100
    abort_if: AbortSpec = AbortSpec()

    @field_validator("steps")
    @classmethod
    def _validate_steps(cls, steps: tuple[float, ...]) -> tuple[float, ...]:
        if list(steps) != sorted(set(steps)):
            raise ValueError("each step must be larger than the previous step")
        return steps


_DEDICATED_REPLICA_FIELDS = (
    *("min_replicas", "max_replicas", "scale_down_after"),
    *("cpus", "gpus", "gpu_type", "memory_gb", "node_pool"),
)
_MAX_REPLICAS = 1_000
_LABEL_PATTERN = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?")


class DeploymentSpec(Spec):
    """Serves a version of a model family under a public name.

    Attributes:
        family: The model family to serve.
        version: A version number, or an alias for the deployment to track.
        model: The public name in requests. Defaults to the family.
        checked_within: If set, a new version is rolled out only if the current version's features
            passed ``tondo features check`` within this period.
        fallback: What responds if the model fails.
        deadline: The default request deadline. If unset, it depends on the project's tier.
        replicas: ``shared``, ``own`` (dedicated) or ``auto`` (dedicated under high load).
        min_replicas: The minimum number of dedicated replicas. With 0, they stop when idle.
        max_replicas: The maximum number of dedicated replicas.
        scale_down_after: How long a dedicated replica keeps running after it was last needed.
        cpus: The CPUs that each dedicated replica reserves. Fractions are allowed.
        node_pool: The ``tondo-pool`` label of the nodes for dedicated replicas.
        gpus: The GPUs per dedicated replica. Fractions are allowed.
        gpu_type: The Ray accelerator type for dedicated replicas.
        memory_gb: The memory per dedicated replica.
        part: The tower (``query`` or ``item``) of a two-tower model to serve embeddings from.
        rollout: The staged rollout plan. If unset, a new version receives all traffic immediately.
    """

    family: Name
    version: Annotated[int | str, BeforeValidator(validate_version)] = CHAMPION
    model: str = ""
    checked_within: Annotated[Duration, Field(gt=0)] | None = None
    fallback: FallbackSpec = FallbackSpec()
    deadline: Annotated[Duration, Field(gt=0)] | None = None
    replicas: Literal["shared", "own", "auto"] = "shared"
    min_replicas: Annotated[int, Field(ge=0, le=_MAX_REPLICAS)] | None = None
    max_replicas: Annotated[int, Field(ge=1, le=_MAX_REPLICAS)] | None = None
    scale_down_after: Duration | None = None
    cpus: Annotated[float, Field(ge=0.01, allow_inf_nan=False)] | None = None
    node_pool: str = ""
    gpus: Annotated[float, Field(ge=0)] = 0
    gpu_type: str = ""
    memory_gb: Annotated[float, Field(ge=0)] = 0
    part: str = ""
    rollout: RolloutSpec | None = None

    @field_validator("replicas")
    @classmethod
    def _validate_replicas(cls, replicas: str, info: ValidationInfo) -> str:
        model = info.data.get("model") or info.data.get("family", "")
        if replicas != "shared" and not supports_dedicated_replicas(model):
            raise ValueError(
                f"{model!r} cannot have dedicated replicas: set model to a name with only letters, "
                "digits, dots, underscores and hyphens"
            )
        return replicas

    @field_validator("gpus")
    @classmethod
    def _validate_gpus(cls, gpus: float) -> float:
        if gpus > 1 and gpus != int(gpus):
            raise ValueError("gpus must be a fraction of one GPU or a whole number")
        return gpus

    @field_validator("node_pool")
    @classmethod
    def _validate_node_pool(cls, node_pool: str) -> str:
        if node_pool and not _LABEL_PATTERN.fullmatch(node_pool):
            raise ValueError(f"{node_pool!r} is not a valid label: use a name such as serving")
        return node_pool

    @field_validator("scale_down_after")
    @classmethod
    def _validate_scale_down_after(cls, delay_us: int | None) -> int | None:
        if delay_us is not None and delay_us < 10 * SECOND:
            raise ValueError("must be at least 10s, with a unit, such as 30s or 5m")
        return delay_us

    @model_validator(mode="after")
    def _validate_hardware(self) -> DeploymentSpec:
        if self.gpu_type and not self.gpus:
            raise ValueError("gpu_type is set but gpus is 0: add gpus: 1")
        names = [name for name in _DEDICATED_REPLICA_FIELDS if self._is_set(name)]
        if self.replicas == "shared" and names:
            raise ValueError(f"{names[0]} requires dedicated replicas: add replicas: own")
        if self.max_replicas is not None and (self.min_replicas or 0) > self.max_replicas:
            raise ValueError(
                f"min_replicas ({self.min_replicas}) exceeds max_replicas ({self.max_replicas})"
            )
        if self.replicas == "auto" and self.min_replicas == 0:
            raise ValueError("min_replicas: 0 cannot be combined with auto: use replicas: own")
        return self

    def _is_set(self, name: str) -> bool:
        return bool(getattr(self, name) != DeploymentSpec.model_fields[name].default)

    @model_serializer(mode="wrap")
    def _omit_defaults(self, write: SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Omits unset fields of dedicated replicas, so that older stored specs compare equal."""
        data: dict[str, Any] = write(self)
        return {
            name: value
            for name, value in data.items()
            if name not in _DEDICATED_REPLICA_FIELDS or self._is_set(name)
        }

    @property
    def replica_resources(self) -> ReplicaResources:
        """The resources of each dedicated replica."""
        return ReplicaResources(
            self.gpus, self.gpu_type, self.memory_gb, self.cpus or 0, self.node_pool
        )

    @property
    def replica_limits(self) -> ReplicaLimits:
        """The bounds on dedicated replicas. If unset, those of the shared replicas apply.

        The exception is ``own`` with GPUs, which gets one replica. With ``auto``, that would cut
        the model's capacity just when its load peaks.
        """
        delay_us = self.scale_down_after or DEFAULT_LIMITS.delay_us
        if self.min_replicas is None and self.max_replicas is None and not self.needs_gpu:
            return ReplicaLimits(delay_us=delay_us)
        minimum = 1 if self.min_replicas is None else self.min_replicas
        return ReplicaLimits(minimum, self.max_replicas or max(minimum, 1), delay_us)

    @property
    def needs_gpu(self) -> bool:
        """Whether the model should be scored on a GPU at any load."""
        return self.replicas == "own" and self.gpus > 0

    @field_validator("part")
    @classmethod
    def _validate_part(cls, part: str, info: ValidationInfo) -> str:
        if part and info.data.get("fallback", FallbackSpec()) != FallbackSpec():
            raise ValueError(
                "part and fallback cannot be combined: embeddings differ between models"
            )
        return part

    @property
    def reference(self) -> int | str:
        """The version number, or the alias without its ``@``."""
        return parse_version_reference(self.version)

    @property
    def served_name(self) -> str:
        """The model name that clients use in ``/v1/models/{model}``."""
        return self.model or self.family


class MonitorSpec(Spec):
    """Detects drift by comparing recent data with a model's training data.

    Attributes:
        family: The model family to check.
        rows: The data to check: labeled rows with features joined as in training, ``served``
            requests with the features that the model received, or the rows ``scored`` into tables.
        columns: The names or patterns of the columns to compare.
        segment: A column to group by. Each segment is also compared with the same segment of the
            training data.
        freshness: The maximum age of each source's newest event.
        window: How far back recent data reaches.
        every: The interval between automatic checks, or 0 to disable them.
        alpha: The false alarm rate of a whole check.
        min_effect: The smallest population stability index that counts as drift.
        min_rows: The rows that a sample needs to be compared.
    """

    family: Name
    rows: Literal["labelled", "served", "scored"] = "labelled"
    columns: tuple[str, ...] = ("*",)
    segment: str = ""
    freshness: Annotated[Duration, Field(gt=0)] | None = None
    window: Duration = days(30)
    every: Duration = days(1)
    alpha: Annotated[float, Field(gt=0, lt=1)] = 0.01
    min_effect: Annotated[float, Field(ge=0)] = 0.1
    min_rows: Annotated[int, Field(ge=1)] = 100


ALERT, DRIFT, SCHEDULE = "alert", "drift", "schedule"
"""Rule triggers other than model version events."""


class RuleSpec(Spec):
    """An automation rule: a trigger, an action and a rate limit per model family.

    Attributes:
        given: The name or pattern of the monitors (for ``when: drift``) or model families to watch.
        labels: Restricts the rule to projects and deployments with these labels.
        when: The trigger.
        cron: The times for ``when: schedule``.
        timezone: The time zone of ``cron``, such as ``Europe/Berlin``.
        only_if: A condition that the affected version must meet; see ``conditions``.
        then: The action.
        alias: The alias that the ``promote`` action moves.
        cool_down: The minimum time between actions. This default and that of ``budget`` are for
            drift rules and ``retrain``.
        budget: The maximum number of actions within ``budget_window``.
        budget_window: The period of the ``budget``.
        min_share: The fraction of monitored columns that must have drifted.
        dry_run: Whether the rule only records what it would do.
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
    cron: CronExpression = ""
    timezone: TimeZoneName = "UTC"
    only_if: ConditionExpression = ""
    then: Literal["alert", "retrain", "promote", "deploy", "retire"] = "alert"
    alias: Annotated[str, Field(pattern=r"^[a-z][a-z0-9_-]*$")] = CHAMPION
    cool_down: Duration = days(1)
    budget: Annotated[int, Field(ge=0)] = 4
    budget_window: Duration = days(30)
    min_share: Annotated[float, Field(ge=0, le=1)] = 0.0
    dry_run: bool = False

    @model_validator(mode="before")
    @classmethod
    def _apply_default_limits(cls, spec: Any) -> Any:
        """Applies default limits. Only retraining and drift rules have a cool-down by default."""
        if not isinstance(spec, Mapping):
            return spec
        values = {name: value for name, value in spec.items() if value is not None}
        needs_cool_down = values.get("when", DRIFT) == DRIFT or values.get("then") == "retrain"
        return values if needs_cool_down else {"cool_down": 0, "budget": 100, **values}

    @field_validator("only_if")
    @classmethod
    def _validate_condition(cls, condition: str, info: ValidationInfo) -> str:
        """Rejects conditions on values that are never available for the rule's trigger."""
        names, trigger = referenced_variables(condition) if condition else (), info.data.get("when")
        if trigger != ALERT and "alert" in names:
            raise Refused(
                f"the alert variable is not available with when: {trigger}", "Use when: alert."
            )
        if trigger == "version" and any(name.startswith("labels") for name in names):
            raise Refused(
                "labels cannot be used with when: version, since a new version has no labels yet",
                "Use when: labelled.",
            )
        return condition

    @model_validator(mode="after")
    def _check_consistency(self) -> RuleSpec:
        if (self.when == SCHEDULE) != bool(self.cron):
            raise Refused("when: schedule and cron must be used together", "Set both or neither.")
        if self.when != DRIFT and self.min_share:
            raise Refused("min_share only applies to when: drift", "Use only_if for other events.")
        if self.when == DRIFT and self.only_if:
            raise Refused("only_if does not apply to drift", "Use min_share.")
        if self.when == DRIFT and self.then not in ("alert", "retrain"):
            raise Refused(
                f"a drift rule cannot {self.then} a version", "Use then: alert or retrain."
            )
        return self


def _check_lake_table(name: str) -> None:
    if name and not (names_lake_table(name) and is_lake_table(name)):
        raise BadInput(f"{name!r} is not a lake table", "Use a name such as lake.scores.")


LakeTable = Annotated[str, _string_validator(_check_lake_table)]
_PREDICTION_FIELDS = ("spine", "out", "time", "window", "k")
_OPTIONAL_SCHEDULE_FIELDS = (
    *("source", "skip_check", "predict", "run", "code", "after", "late_after", "max_wait"),
    *_PREDICTION_FIELDS,
)


class ScheduleSpec(Spec):
    """Trains, predicts, materializes, derives or calls a function, by ``cron`` or on changes.

    Attributes:
        family: A model family to train.
        view: A view to materialize.
        source: A derived source to recompute, after any derived inputs.
        predict: A model to score rows with: ``FAMILY[:VERSION|@ALIAS]`` or ``Chain/NAME``.
        run: A function to call, as ``FILE.py:NAME``. The file is relative to the schedule's.
        code: The stored code of ``run``, which ``apply`` sets.
        spine: The lake table whose new rows ``predict`` scores. Without it, all known entities.
        out: The lake table that gets the predictions.
        time: The time column of ``spine``, if it is not its source's event time.
        window: How far back from its time a run scores rows. By default, there is no limit.
        k: For a model with candidates, the number of items for each user.
        after: Schedules that must have succeeded first. Without a trigger, their success is one.
        late_after: How long a run may wait for its inputs before an alert opens.
        max_wait: How long after its time a run starts without its inputs. Default: never.
        skip_check: Whether to publish the rows of ``source`` without the leak check.
        cron: The times at which to run.
        timezone: The time zone of ``cron``, such as ``Europe/Berlin``.
        new_data: Whether to run when the tables that it reads change.
        upstream: The model families or ``family@alias`` references whose changes trigger training.
        cool_down: The minimum delay after a run before a change can trigger another run.
            Defaults to a day for a family, and otherwise to a minute.
        missed: Whether to catch up on missed runs or skip them. Runs are missed while the platform
            is down or another run is in progress.
        promote: Whether a version that passes its gates becomes the champion.
        settings: Training parameters, as for ``tondo train --set``.
    """

    family: str = ""
    view: str = ""
    source: str = ""
    predict: Annotated[str, _string_validator(lambda text: text and read_reference(text))] = ""
    run: Annotated[str, Field(pattern=r"^(.+\.py:\w+)?$")] = ""
    code: Mapping[str, str] = Field(default_factory=dict)
    spine: LakeTable = ""
    out: LakeTable = ""
    time: str = ""
    window: Annotated[Duration, Field(gt=0)] | None = None
    k: Annotated[int, Field(ge=1)] | None = None
    after: tuple[Name, ...] = ()
    late_after: Duration = hours(1)
    max_wait: Duration | None = None
    skip_check: bool = False
    cron: CronExpression = ""
    timezone: TimeZoneName = "UTC"
    new_data: bool = False
    upstream: tuple[Annotated[Name, _string_validator(read_reference)], ...] = ()
    cool_down: Duration = days(1)
    missed: Literal["run", "skip"] = "run"
    promote: bool = False
    settings: Annotated[Mapping[str, Any], BeforeValidator(unquoted_to_json)] = Field(
        default_factory=dict
    )

    @model_validator(mode="before")
    @classmethod
    def _shorten_cool_down(cls, data: Any) -> Any:
        """Refreshes follow their data closely, because they are much cheaper than training."""
        if (
            isinstance(data, Mapping)
            and not data.get("family")
            and unquoted_to_json(data.get("new_data"))
        ):
            return {"cool_down": "1min", **data}
        return data

    @model_serializer(mode="wrap")
    def _omit_defaults(self, write: SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Omits unset fields that were added later, so that older stored specs compare equal."""
        data: dict[str, Any] = write(self)
        defaults = {
            n: type(self).model_fields[n].get_default(call_default_factory=True) for n in data
        }
        unset = {
            name
            for name in _OPTIONAL_SCHEDULE_FIELDS
            if name in data and getattr(self, name) == defaults[name]
        }
        return {name: value for name, value in data.items() if name not in unset}

    @property
    def only_follows(self) -> bool:
        """Whether the success of the schedules in ``after`` is its only trigger."""
        return bool(self.after) and not (self.cron or self.new_data or self.upstream)

    def has_waited_enough(self, due_at: int, now: int) -> bool:
        """Whether a run starts even without its inputs. Times are in UTC µs."""
        return self.max_wait is not None and now >= due_at + self.max_wait

    @model_validator(mode="after")
    def _validate_prediction(self) -> ScheduleSpec:
        if not self.predict:
            if names := [name for name in _PREDICTION_FIELDS if getattr(self, name)]:
                raise ValueError(f"{names[0]} requires predict to be set")
        elif not self.out:
            raise ValueError("predict requires out, a table such as lake.scores")
        elif not self.cron or self.new_data:
            raise ValueError("predict runs once for each period: set cron, and not new_data")
        elif self.out == self.spine:
            raise ValueError("out and spine must be different tables")
        elif (self.time or self.window) and not self.spine:
            raise ValueError("time and window require spine to be set")
        return self

    @model_validator(mode="after")
    def _validate_trigger(self) -> ScheduleSpec:
        if sum(map(bool, (self.family, self.view, self.source, self.predict, self.run))) != 1:
            raise ValueError(
                "set either family (to train), view (to materialize), source (to derive), predict "
                "or run"
            )
        if self.run and self.new_data:
            raise ValueError("a function has no known tables to watch: set cron or after")
        if self.code and not (
            self.run and self.code.get("is") == "captured_function" and "digest" in self.code
        ):
            raise ValueError("code is set by apply, for run")
        if not self.family and (self.upstream or self.promote or self.settings):
            raise ValueError("upstream, promote and settings require family to be set")
        if self.skip_check and not self.source:
            raise ValueError("skip_check requires source to be set")
        if not (self.family or self.cron or self.new_data or self.after):
            raise ValueError("the schedule has no trigger: set cron, new_data or after")
        if not (self.cron or self.new_data or self.upstream or self.after):
            raise ValueError("the schedule has no trigger: set cron, new_data, upstream or after")
        if self.family in [read_reference(name)[0] for name in self.upstream]:
            raise ValueError(f"{self.family} cannot be upstream of itself")
        return self


LOG_METRICS = ("latency_ms", "degraded")
"""Experiment metrics that come from the prediction log."""
QUALITY_METRIC = "quality"
"""An alias for the first entry of ``MODEL_METRICS`` that supports the model's output type."""
LABEL_METRIC = "label"
"""The experiment metric whose value is the label of a unit's first prediction."""
MODEL_METRICS = ("logloss", "rmse", "pinball", "ndcg", "brier", "mae", "accuracy")
"""Model metrics that can be computed per unit. AUC is excluded as it needs both classes."""


class ArmSpec(Spec):
    """An experiment arm: a model version and the fraction of units assigned to it.

    ``version`` defaults to the version that is serving when the experiment starts.

    Attributes:
        name: The arm's name in responses and reports.
        share: The fraction of units.
    """

    name: Annotated[str, Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9_-]{0,60}$")]
    version: Annotated[int | str, BeforeValidator(validate_version)] | None = None
    share: Annotated[float, Field(gt=0, le=1)] = 0.5


class MetricSpec(Spec):
    """An experiment metric, computed as one number per experiment unit.

    If ``table`` is set, the metric aggregates the unit's rows in that lake table with ``sum`` or
    ``mean`` (of ``column``), or ``any``. ``within`` is the length of the window, which starts at
    the unit's first prediction. ``time`` is the timestamp column (default: the source's event
    time). Without a table, ``name`` must be ``latency_ms``, ``degraded``, ``quality``, a model
    metric such as ``logloss``, or ``label`` for the label of the unit's first prediction.

    Attributes:
        per_unit: How a unit's rows are aggregated.
        better: The direction of an improvement.
    """

    name: Name
    table: str = ""
    column: str = ""
    time: str = ""
    per_unit: Literal["sum", "mean", "any"] = "sum"
    within: Annotated[Duration, Field(gt=0)] = days(1)
    better: Literal["higher", "lower"] = "higher"

    @model_validator(mode="after")
    def _check_required_fields(self) -> MetricSpec:
        if self.table and self.per_unit != "any" and not self.column:
            raise ValueError(f"{self.name}: column is required for table {self.table}")
        if not self.table and (self.column or self.time):
            raise ValueError(f"{self.name}: table is required when column or time is set")
        builtin_metrics = (*LOG_METRICS, QUALITY_METRIC, *MODEL_METRICS, LABEL_METRIC)
        if not self.table and self.name not in builtin_metrics:
            raise ValueError(
                f"custom metric {self.name!r} needs a table; "
                f"the built-in metrics are {', '.join(builtin_metrics)}"
            )
        if self.is_label and "better" not in self.model_fields_set:
            raise ValueError("metric label needs better: higher (sales) or better: lower (churn)")
        if self.is_label and self.per_unit != "sum":
            raise ValueError("per_unit does not apply to metric label")
        return self

    @model_serializer(mode="wrap")
    def _omit_defaults(self, write: SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Omits the default ``within`` for the label, whose definition may have its own window."""
        data: dict[str, Any] = write(self)
        if self.is_label and "within" not in self.model_fields_set:
            data.pop("within", None)
        return data

    @property
    def is_label(self) -> bool:
        """Whether the metric is the model's label itself."""
        return self.name == LABEL_METRIC and not self.table

    def final_after(self, label_delay: int = 0) -> int:
        """Returns the time (µs) from a unit's first prediction until its value is final.

        A label without a declared delay may take as long as ``within``.
        """
        if self.table or self.name in LOG_METRICS:
            return self.within
        # A model metric also waits for the outcome of the last prediction in the window.
        return (label_delay or self.within) + (0 if self.is_label else self.within)


class ExperimentSpec(Spec):
    """Compares versions of a model on live traffic.

    The first of the ``arms`` is the control. The first of the ``metrics`` is the primary metric,
    and the others are guardrails. ``by`` lists the entity keys and request fields that identify a
    unit (default: all keys). Experiments in the same ``layer`` never share a unit.

    With ``shadow``, the second arm scores the same requests as the current version, but its
    predictions are not returned. ``adapt`` is the interval at which traffic shifts toward the arms
    with a better primary metric. The experiment stops if an arm fails more often than the control
    (``abort_if``). ``alpha`` bounds the false positive rate, and ``units`` is the sample size for
    which confidence intervals are tuned.

    Attributes:
        model: The public name of the served model.
        start: When to start. By default, at once.
        stop: When to stop. By default, when you decide.
    """

    model: Name
    arms: Annotated[tuple[ArmSpec, ...], Field(min_length=2)]
    metrics: Annotated[tuple[MetricSpec, ...], Field(min_length=1)] = (MetricSpec(name="quality"),)
    by: tuple[Name, ...] = ()
    layer: str = ""
    shadow: bool = False
    start: SpecTimestamp | None = None
    stop: SpecTimestamp | None = None
    adapt: Annotated[Duration, Field(gt=0)] | None = None
    abort_if: AbortSpec = AbortSpec()
    alpha: Annotated[float, Field(gt=0, lt=1)] = 0.05
    units: Annotated[int, Field(ge=1)] = 10_000

    @model_validator(mode="after")
    def _check_consistency(self) -> ExperimentSpec:
        for noun, items in (("arm", self.arms), ("metric", self.metrics)):
            names = [item.name for item in items]
            if len(set(names)) < len(names):
                raise ValueError(f"{noun} names must be unique")
        if not self.shadow and sum(arm.share for arm in self.arms) > 1 + 1e-9:
            raise ValueError("the arms' share values must not sum to more than 1")
        if self.shadow and (len(self.arms) > 2 or any(metric.table for metric in self.metrics)):
            raise ValueError("a shadow experiment needs exactly two arms and no table metrics")
        if self.shadow and any(metric.is_label for metric in self.metrics):
            raise ValueError("a shadow cannot affect the label; use the metric quality")
        if self.shadow and self.adapt:
            raise ValueError("adapt cannot be used with shadow")
        slowest_metric = max(self.metrics, key=MetricSpec.final_after)
        if self.adapt and self.adapt <= slowest_metric.final_after():
            reason = (
                f"metric {slowest_metric.name} has a delay of "
                f"{duration(slowest_metric.final_after())}"
            )
            raise ValueError(f"{reason}, so the adapt interval must be longer than that")
        if self.start is not None and self.stop is not None and self.stop <= self.start:
            raise ValueError("stop must be later than start")
        return self


def _parse_allowed_values(values: Any) -> Any:
    """Converts unquoted ``0.40`` or ``1e3`` to numbers, leaving ``NO`` and ``010`` as strings."""
    if not isinstance(values, list):
        return values
    return [v.meaning if isinstance(v, UnquotedScalar) and _is_number(v) else v for v in values]


def _is_number(value: UnquotedScalar) -> bool:
    is_zero_padded = value.isdecimal()  # must have leading zeros, or YAML would have parsed an int
    return type(value.meaning) in (int, float) and not is_zero_padded


AllowedValues = Annotated[
    tuple[str | float, ...], BeforeValidator(_parse_allowed_values), Field(min_length=1)
]


class PartSpec(Spec):
    """One model in a chain, identified by its public name.

    ``reads`` fills request fields with the outputs of earlier parts: ``{risk: fraud}``. The model
    is called for rows that match all ``when`` conditions and do not match ``unless``. A condition
    is a numeric range, ``{fraud: [0.4, 0.6]}``, or a list of strings, ``{country: [DE, AT]}``.

    Attributes:
        name: The name by which other parts refer to this one.
        model: The public name of a served model.
    """

    name: Name
    model: Name
    reads: Mapping[str, Name] = Field(default_factory=dict)
    when: Mapping[str, AllowedValues] = Field(default_factory=dict)
    unless: Mapping[str, AllowedValues] = Field(default_factory=dict)


class ChainSpec(Spec):
    """Serves several models under one public name, which defaults to the chain's name.

    Each row's prediction is the output of the last model called for that row. If ``weights`` is
    set, the prediction is the weighted mean of the outputs instead.

    Attributes:
        model: The public name in requests.
        parts: The models, in the order in which they are called.
    """

    model: str = ""
    parts: Annotated[tuple[PartSpec, ...], Field(min_length=2)]
    weights: Mapping[str, Annotated[float, Field(gt=0)]] = Field(default_factory=dict)

    @model_validator(mode="after")
    def _validate_parts(self) -> ChainSpec:
        earlier_parts = list[str]()
        for part in self.parts:
            if part.name in earlier_parts:
                raise ValueError(f"duplicate part name {part.name!r}")
            for name in part.reads.values():
                if name not in earlier_parts:
                    hint = did_you_mean(name, earlier_parts, "earlier parts")
                    raise ValueError(
                        f"{part.name} reads {name!r}, which is not an earlier part. {hint}"
                    )
            earlier_parts.append(part.name)
        if unknown_parts := [name for name in self.weights if name not in earlier_parts]:
            raise ValueError(f"weights references unknown part {unknown_parts[0]!r}")
        return self


class RunSpec(Spec):
    """The request parameters of a training run."""

    model: Name
    settings: Mapping[str, Any] = Field(default_factory=dict)
    job: str = ""
    why: str = ""


_HUB_MODEL_PATTERN = re.compile(r"\w[\w.-]*/\w[\w.-]*(:[\w./-]+)?(@\w[\w./-]*)?")


class LanguageModelSpec(Spec):
    """Runs an open language model as a route of the gateway: on vLLM with GPUs, or on llama.cpp.

    Attributes:
        model: ``OWNER/NAME[:FILE][@REVISION]`` on Hugging Face, or an absolute path.
        min_replicas: The minimum number of replicas. With 0, they stop when idle.
        max_replicas: The maximum number of replicas. Defaults to the minimum, or 1.
        scale_down_after: How long a replica keeps running after it was last needed.
        context_tokens: The most tokens of a prompt and its answer. By default, up to 4,096.
        concurrency: The requests that a replica answers at once.
        cpus: The CPUs that a replica reserves and uses. By default, it uses all but one.
        gpus: The GPUs per replica.
        gpu_type: The Ray accelerator type.
        node_pool: The ``tondo-pool`` label of the nodes for replicas.
        quantization: ``8bit`` or ``none``, for a model that is converted for llama.cpp.
        tool_parser: vLLM's name for the format of the model's tool calls.
        reasoning_parser: vLLM's name for the format of its reasoning. Qwen3's is detected.
        policy: The gateway's guardrail policy. The default is ``standard``; ``none`` turns it off.
    """

    model: Annotated[str, Field(max_length=1_000)]
    min_replicas: Annotated[int, Field(ge=0, le=_MAX_REPLICAS)] = 1
    max_replicas: Annotated[int, Field(ge=1, le=_MAX_REPLICAS)] | None = None
    scale_down_after: Annotated[Duration, Field(ge=10 * SECOND)] = minutes(5)
    context_tokens: Annotated[int, Field(ge=64, le=2**24)] | None = None
    concurrency: Annotated[int, Field(ge=1, le=256)] = 4
    cpus: Annotated[int, Field(ge=1, le=1_024)] | None = None
    gpus: Annotated[int, Field(ge=0, le=64)] = 0
    gpu_type: str = ""
    node_pool: Annotated[str, Field(pattern=f"^({_LABEL_PATTERN.pattern})?$")] = ""
    quantization: Literal["8bit", "none"] | None = None
    tool_parser: Annotated[str, Field(pattern=r"^(\w[\w-]*)?$")] = ""
    reasoning_parser: Annotated[str, Field(pattern=r"^(\w[\w-]*)?$")] = ""
    policy: str = ""

    @field_validator("model")
    @classmethod
    def _validate_model(cls, model: str) -> str:
        if not (model.startswith("/") or _HUB_MODEL_PATTERN.fullmatch(model)):
            raise Refused(
                f"{model!r} is neither a name on Hugging Face nor an absolute path",
                "For example: HuggingFaceTB/SmolLM2-135M-Instruct",
            )
        return model

    @model_validator(mode="after")
    def _validate_combination(self) -> LanguageModelSpec:
        if self.min_replicas > self.replica_limit:
            raise ValueError(f"min_replicas exceeds max_replicas ({self.replica_limit})")
        if not self.gpus and (self.gpu_type or self.tool_parser or self.reasoning_parser):
            raise ValueError("gpu_type and the parsers apply only to vLLM: add gpus: 1")
        if self.gpus and self.quantization == "8bit":
            raise ValueError("quantization applies only to llama.cpp: name a quantized model")
        return self

    @property
    def replica_limit(self) -> int:
        """The maximum number of replicas."""
        return self.max_replicas or max(self.min_replicas, 1)


class AdapterSpec(Spec):
    """Serves a fine-tuned language model as a route of the gateway.

    Attributes:
        family: The model family that was fine-tuned.
        base: The ``LanguageModel`` that has the weights on which it was trained.
        version: A version number, or an alias for the route to follow.
        policy: The gateway's guardrail policy. The default is that of ``base``.
        caller_features: Whether a request may supply a feature instead of having it looked up.
    """

    family: Name
    base: Name
    version: Annotated[int | str, BeforeValidator(validate_version)] = CHAMPION
    policy: str = ""
    caller_features: bool = False

    @property
    def reference(self) -> int | str:
        """The version number, or the alias without its ``@``."""
        return parse_version_reference(self.version)


SPEC_TYPES: Mapping[str, type[Spec]] = {
    "Adapter": AdapterSpec,
    "Chain": ChainSpec,
    "Deployment": DeploymentSpec,
    "Experiment": ExperimentSpec,
    "LanguageModel": LanguageModelSpec,
    "ModelFamily": ModelFamilySpec,
    "Monitor": MonitorSpec,
    "Project": ProjectSpec,
    "Quota": QuotaSpec,
    "Rule": RuleSpec,
    "Run": RunSpec,
    "Schedule": ScheduleSpec,
}


def validate_spec(kind: str, name: str, spec: Mapping[str, Any]) -> dict[str, Any]:
    """Validates a spec and returns it with defaults. Raises BadInput naming the invalid field.

    The default availability for tier 1 is omitted, because it is chosen during planning.
    """
    try:
        model = validate_model(SPEC_TYPES[kind], dict(spec))
    except ValidationError as error:
        primary_error = _primary_error(error)
        path = ".".join(["spec", *(str(part) for part in primary_error["loc"])])
        message = _MESSAGE_BY_ERROR_TYPE.get(
            primary_error["type"], primary_error["msg"].removeprefix("Value error, ")
        )
        raise BadInput(
            f"{kind}/{name}: {path}: {message}", _validation_hint(kind, primary_error)
        ) from error
    data = model.model_dump(mode="json")
    is_tier_1 = isinstance(model, ProjectSpec) and model.tier == 1
    if is_tier_1 and (spec.get("slo") or {}).get("availability") is None:
        del data["slo"]["availability"]
    return data


def invalid_field_path(error: BadInput) -> tuple[int | str, ...] | None:
    """Returns the path of the invalid spec field, or None if the error has another cause."""
    cause = error.__cause__
    return tuple(_primary_error(cause)["loc"]) if isinstance(cause, ValidationError) else None


def _primary_error(error: ValidationError) -> Mapping[str, Any]:
    """Picks the error to report, preferring unknown fields because they usually reveal a typo."""
    return min(error.errors(), key=lambda detail: detail["type"] != "extra_forbidden")


def readable_spec(kind: str, spec: Mapping[str, Any]) -> dict[str, Any]:
    """Returns a validated spec with defaults and human-readable times and durations."""
    return (
        SPEC_TYPES[kind]
        .model_validate(dict(spec))
        .model_dump(mode="json", context=_READABLE_CONTEXT)
    )


_MESSAGE_BY_ERROR_TYPE = {
    "extra_forbidden": "unknown field",
    "missing": "required field is missing",
}


def _validation_hint(kind: str, error: Mapping[str, Any]) -> str:
    cause = error.get("ctx", {}).get("error")
    if isinstance(cause, Refused):
        return cause.hint
    *parents, field_name = (str(part) for part in error["loc"] or ("spec",))
    fields, spec_name = SPEC_TYPES[kind].model_fields, kind
    for part in parents:
        field_type = fields[part].annotation if part in fields else None
        for annotation in (field_type, *get_args(field_type)):  # also check a tuple's item type
            if isinstance(annotation, type) and issubclass(annotation, Spec):
                fields, spec_name = annotation.model_fields, f"{kind} {part}"
    if error["type"] == "extra_forbidden":
        return did_you_mean(field_name, fields, "fields")
    return f"Known fields of {spec_name}: {', '.join(sorted(fields))}."
