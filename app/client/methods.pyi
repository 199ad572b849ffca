"""The methods that operations declare. Written by ``make docs``: do not edit."""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, Literal, TypedDict, Unpack

from tondo.app.catalog.results import ChangeSet, ResourceDocument
from tondo.app.client.arguments import DurationLike, TimeRangeLike, TimestampLike, VersionLike
from tondo.app.client.display import Listing
from tondo.app.client.feature_arguments import FeatureSelection
from tondo.app.data.derived.results import DeriveResult, RepairedView
from tondo.app.data.discovery.results import (
    ColumnDescription,
    FeatureDescription,
    FeatureMatches,
    ModelInputsDescription,
    ServiceDescription,
    SourceDescription,
    ViewDescription,
)
from tondo.app.data.features.results.joins import (
    CreatedTrainingSet,
    JoinSummary,
    RebuiltTrainingSet,
    TrainingSetRecord,
)
from tondo.app.data.features.results.lake import (
    ListedTable,
    MaintainedTable,
    PublishedTable,
    TableSnapshot,
)
from tondo.app.data.features.results.loading import FilePreview, IngestResult
from tondo.app.data.features.results.online import (
    MaterializeResult,
    OnlineRows,
    OnlineValues,
    OutageSnapshot,
)
from tondo.app.data.features.results.statistics import ComputedStatistics
from tondo.app.data.streams.results import ReplayedTopic, ResumedTopic
from tondo.app.governance.audit.results import AuditLogEntry, AuditLogVerification
from tondo.app.governance.erasure.results import (
    AcceptedErasure,
    ErasableEntity,
    ErasureProgress,
    ErasureReview,
    ErasureStatus,
    Readmission,
)
from tondo.app.governance.keys.results import ListedApiKey
from tondo.app.models.automation.results import ScheduleBackfillResult
from tondo.app.models.backtests.results import BacktestPredictions
from tondo.app.models.batch.results import BatchPredictionResult
from tondo.app.models.inspection.results import ComparedRuns, VersionEvaluation, WrittenTestRows
from tondo.app.models.registry.results import (
    AliasAtTime,
    ComparedModelMetric,
    CompressionResult,
    ExportedModel,
    ImportedModel,
    ListedAliasMove,
    ListedModel,
    ModelDetails,
    ModelDifference,
    ModelLabels,
    ModelLineage,
    ModelPromotion,
    ModelPruningResult,
    ModelSearchHit,
    RebuiltModel,
)
from tondo.app.models.runs.results import (
    ListedRun,
    RunDetails,
    RunState,
    StartedRun,
    TrainingResult,
)
from tondo.app.monitoring.alerts.results import ListedAlert, SilencedResource
from tondo.app.monitoring.diagnostics.results.overview import DeploymentSlo, PlatformOverview
from tondo.app.monitoring.diagnostics.results.status import (
    DoctorFinding,
    LogEntry,
    NextStep,
    ProcessStatus,
)
from tondo.app.monitoring.quality.results.drift import MonitorCheck
from tondo.app.monitoring.quality.results.quality import LiveQuality, ModelHealth
from tondo.app.monitoring.quality.results.served import ConsistencyCheck
from tondo.app.projects.apply.results import ProjectDiff, UndoResult
from tondo.app.projects.resources.results import ResourceDetails
from tondo.app.serving.deployments.results import (
    PredictionExample,
    PredictionExplanation,
    RolloutOutcomes,
    RolloutStatus,
    UndoneRollout,
)
from tondo.app.serving.experiments.results import (
    AdaptedExperiment,
    DecidedExperiment,
    ExperimentReport,
)
from tondo.app.serving.followers.results import ListedFollower, RemovedFollower
from tondo.app.serving.llm.results.gateway import ListedLlmKey, LlmAccount, LlmCost, LlmModel
from tondo.app.serving.llm.results.prompts import ListedPrompt, PromotedPrompt, PromptVersion
from tondo.app.serving.replay.results import ReplayReport
from tondo.features.definitions.labels import Label
from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import Definition, FeatureService, FeatureView
from tondo.serving.results import PredictionResponse, RequestInputs
from tondo.training.canvas import CanvasModel

class WrittenOptions(TypedDict, total=False):
    times: str | None
    dates: str | None
    decimal: str | None
    encoding: str | None
    sheet: str | None

class GetOptions(TypedDict, total=False):
    request: Mapping[str, Any] | None
    at: TimestampLike | None
    explain: bool
    text: bool

class ImportModelOptions(TypedDict, total=False):
    project: str | Path | None
    promote: bool
    fill: str
    learned_until: TimestampLike | None
    trust: Iterable[str]
    positive_class: str | int
    classes: Iterable[str | int]
    model_output: str

class IngestOptions(WrittenOptions, total=False):
    project: str | Path | None
    stream: bool
    again: bool
    allow_duplicates: bool
    replace: TimeRangeLike | None

class PredictToFileOptions(WrittenOptions, total=False):
    since: TimestampLike
    until: TimestampLike
    at: TimestampLike
    time: str
    part: Literal["", "query", "item"]
    run: str
    k: int | None
    allow_stale: bool

class PromoteOptions(TypedDict, total=False):
    force: bool

class ReplayDeploymentOptions(TypedDict, total=False):
    since: DurationLike | TimestampLike
    until: DurationLike | TimestampLike | None
    version: int | str | None
    train: bool | None
    threshold: float | None
    top: int | None
    tolerance: float
    segments: Iterable[str]
    within: DurationLike | None
    max_changed: int | str | None
    max_decisions: int | str | None
    max_difference: float | None
    allow_worse: bool

class ReportOptions(TypedDict, total=False):
    false_alarm: float
    miss: float

class SearchFeaturesOptions(TypedDict, total=False):
    owner: str | None
    tag: str | None
    entity: str | Entity | None
    source: str | Source | None
    deprecated: bool | None

class UndoAdapterOptions(TypedDict, total=False):
    reason: str
    from_version: int | None
    to_version: int | None

class CreateTrainingSetOptions(WrittenOptions, total=False):
    project: str | Path | None
    time: str
    inclusive: bool
    since: TimestampLike | None
    until: TimestampLike | None
    every: DurationLike | None
    label: Label | str | None
    within: DurationLike | None
    label_on: str | Iterable[str] | None
    label_id: str | None
    unlabelled: Literal["null", "drop"]
    as_of: TimestampLike | None
    splits: Mapping[str, tuple[TimestampLike | None, TimestampLike | None]] | None
    shares: Mapping[str, float]

class WriteJoinOptions(WrittenOptions, total=False):
    project: str | Path | None
    time: str
    inclusive: bool
    since: TimestampLike | None
    until: TimestampLike | None
    every: DurationLike | None
    label: Label | str | None
    within: DurationLike | None
    label_on: str | Iterable[str] | None
    label_id: str | None
    unlabelled: Literal["null", "drop"]
    as_of: TimestampLike | None

class DeclaredMethods:
    def _apply(self, wanted: Mapping[str, Any]) -> ChangeSet: ...
    def _compare_runs(self, reference: str, others: Sequence[str]) -> ComparedRuns: ...
    def _definitions(self) -> list[ResourceDocument]: ...
    def _diff(self, wanted: Mapping[str, Any]) -> ProjectDiff: ...
    def _erasable_entity(self, entity: str) -> ErasableEntity: ...
    def _erasure_progress(self, id: str) -> ErasureProgress: ...
    def _erasure_states(self) -> list[ErasureStatus]: ...
    def _evaluation(self, reference: str) -> VersionEvaluation: ...
    def _export(self, reference: VersionLike, out: str | Path) -> ExportedModel: ...
    def _export_with_features(
        self, reference: VersionLike, keys: Any, out: str | Path
    ) -> ExportedModel: ...
    def _feature_inputs(self, service: FeatureSelection) -> RequestInputs: ...
    def _forget_lost_keys(self) -> list[str]: ...
    def _get(
        self,
        service: FeatureSelection,
        keys: Mapping[str, Any] | None = None,
        *,
        request: Mapping[str, Any] | None = None,
        at: TimestampLike | None = None,
        explain: bool = False,
        text: bool = False,
    ) -> OnlineValues: ...
    def _get_rows(
        self,
        service: FeatureSelection,
        rows: Sequence[Mapping[str, Any]],
        *,
        at: TimestampLike | None = None,
        explain: bool = False,
    ) -> OnlineRows: ...
    def _import_model(
        self,
        family: str | CanvasModel,
        file: str | Path,
        *,
        project: str | Path | None = None,
        promote: bool = False,
        fill: str = "",
        learned_until: TimestampLike | None = None,
        trust: Iterable[str] = ...,
        positive_class: str | int = "",
        classes: Iterable[str | int] = ...,
        model_output: str = "",
    ) -> TrainingResult | ImportedModel: ...
    def _ingest(
        self,
        source: str,
        rows: Any,
        *,
        project: str | Path | None = None,
        stream: bool = False,
        again: bool = False,
        allow_duplicates: bool = False,
        replace: TimeRangeLike | None = None,
        sync: Sequence[str] = ...,
        findings: Sequence[Any] = ...,
        **written: Unpack[WrittenOptions],
    ) -> IngestResult: ...
    def _label(self, reference: VersionLike, labels: Mapping[str, str | None]) -> ModelLabels: ...
    def _list_resources(
        self, kind: str, *, project: str = "", after: str = "", limit: int = 1000
    ) -> list[ResourceDocument]: ...
    def _model_inputs(self, model: str | CanvasModel) -> RequestInputs: ...
    def _order_rollout(
        self,
        deployment: str,
        order: Literal["pause", "resume", "promote", "abort", "undo"],
        *,
        reason: str = "",
        from_version: int | None = None,
        to_version: int | None = None,
        force: bool = False,
    ) -> RolloutStatus | UndoneRollout: ...
    def _plan(self, wanted: Mapping[str, Any]) -> ChangeSet: ...
    def _plan_erasure(
        self, request: Mapping[str, Any], *, check: bool = False
    ) -> ErasureReview: ...
    def _predict_to_file(
        self,
        reference: VersionLike,
        rows: Any,
        out: str | Path,
        *,
        since: TimestampLike = "",
        until: TimestampLike = "",
        at: TimestampLike = "",
        time: str = "event_time",
        part: Literal["", "query", "item"] = "",
        run: str = "",
        k: int | None = None,
        allow_stale: bool = False,
        table: str = "",
        type: Literal["parquet", "csv", "arrow"] = "parquet",
        **written: Unpack[WrittenOptions],
    ) -> BatchPredictionResult: ...
    def _predict_to_table(
        self,
        reference: VersionLike,
        rows: Any,
        into: str,
        *,
        since: TimestampLike = "",
        until: TimestampLike = "",
        at: TimestampLike = "",
        time: str = "event_time",
        part: Literal["", "query", "item"] = "",
        run: str = "",
        k: int | None = None,
        allow_stale: bool = False,
        table: str = "",
        **written: Unpack[WrittenOptions],
    ) -> BatchPredictionResult: ...
    def _promote(
        self, family: str, alias: str, version: int, reason: str = "", *, force: bool = False
    ) -> ModelPromotion: ...
    def _readmit(self, entity: str, keys: Sequence[Sequence[Any]]) -> Readmission: ...
    def _replay_deployment(
        self,
        deployment: str,
        *,
        since: DurationLike | TimestampLike = "30d",
        until: DurationLike | TimestampLike | None = None,
        version: int | str | None = None,
        train: bool | None = None,
        threshold: float | None = None,
        top: int | None = None,
        tolerance: float = 0.0,
        segments: Iterable[str] = ...,
        within: DurationLike | None = None,
        max_changed: int | str | None = None,
        max_decisions: int | str | None = None,
        max_difference: float | None = None,
        allow_worse: bool = False,
        definitions: Sequence[Any] = ...,
        models: Sequence[Mapping[str, Any]] = ...,
        data: Sequence[Mapping[str, Any]] = ...,
        code: str | Path | None = None,
    ) -> ReplayReport: ...
    def _report(
        self, reference: VersionLike, *, false_alarm: float = 1.0, miss: float = 1.0
    ) -> str: ...
    def _request_erasure(
        self, request: Mapping[str, Any], *, until_hidden: bool = True
    ) -> AcceptedErasure: ...
    def _resume_erasures(self) -> list[str]: ...
    def _rollout_status(self, deployment: str) -> RolloutStatus: ...
    def _search_features(
        self,
        text: str = "",
        *,
        owner: str | None = None,
        tag: str | None = None,
        entity: str | Entity | None = None,
        source: str | Source | None = None,
        deprecated: bool | None = None,
        offset: int = 0,
        limit: int = 100,
    ) -> FeatureMatches: ...
    def _show_run(self, run: str) -> RunDetails: ...
    def _start_run(self, request: Mapping[str, Any]) -> StartedRun: ...
    def _undo_adapter(
        self,
        adapter: str,
        *,
        reason: str = "",
        from_version: int | None = None,
        to_version: int | None = None,
    ) -> UndoneRollout: ...
    def _write_test_rows(
        self,
        reference: str,
        out: str | Path,
        *,
        content: Literal["predictions", "explanations", "inputs"] = "predictions",
        limit: int = 200,
        held_out: bool = False,
        type: Literal["parquet", "csv", "arrow"] = "parquet",
    ) -> WrittenTestRows: ...
    def adapt(self, experiment: str) -> AdaptedExperiment:
        """Shifts an experiment's traffic toward its better-performing arms."""

    def add_prompt(
        self, name: str, content: Mapping[str, Any], *, force: bool = False, reason: str = ""
    ) -> str:
        """Stores a prompt as a new version, unless its content is unchanged.

        The result is ``NAME@VERSION``. The content has ``model`` and ``messages``, and may have
        ``variables``, ``settings``, ``features`` and ``caller_features``.

        ``PROJECT/NAME`` belongs to a project, which must be allowed to use its model and features.
        Only operators can store platform-wide prompts, which have the rights of their callers.
        A later version gets no callers until it is promoted. A first one needs ``force`` and a
        ``reason`` if it would break the callers of a shared prompt or an adapter with its name.

        Args:
            force: Go on even if it breaks callers or scores worse. Needs a reason.
            reason: The reason, for the audit log.
        """

    def alerts(self) -> Listing[ListedAlert]:
        """Lists the alerts from the last 30 days, newest first."""

    def aliases(
        self, family: str | CanvasModel, at: str = ""
    ) -> Listing[ListedAliasMove | AliasAtTime]:
        """Returns a family's alias history, or the aliases' targets at a time.

        Args:
            at: Return the alias targets as of this time.
        """

    def audit(
        self,
        of: str | Definition | CanvasModel = "",
        actor: str = "",
        since: datetime | DurationLike = "",
    ) -> Listing[AuditLogEntry]:
        """Lists changes to resources and model versions, oldest first.

        Members see only the entries for their projects.

        Args:
            of: Only this `KIND`, `KIND/NAME`, `FAMILY`, `FAMILY:VERSION` or `FAMILY@ALIAS`.
            actor: Only the entries of this user.
            since: A start time, or a duration such as `7d` for the last week.
        """

    def audit_reads(
        self,
        of: str | Definition | CanvasModel = "",
        actor: str = "",
        since: datetime | DurationLike = "",
    ) -> Listing[AuditLogEntry]:
        """Lists who joined, looked up, exported or downloaded which data, oldest first.

        Owners see the reads of their projects' data, and other members see none.

        Args:
            of: Only this `KIND`, `KIND/NAME`, `FAMILY`, `FAMILY:VERSION` or `FAMILY@ALIAS`.
            actor: Only the entries of this user.
            since: A start time, or a duration such as `7d` for the last week.
        """

    def backfill(self, schedule: str, span: str, *, dry_run: bool = True) -> ScheduleBackfillResult:
        """Trains or predicts for each past occurrence of a schedule, in order.

        Args:
            schedule: The name of a cron schedule.
            span: A time range as `FROM/UNTIL`, or one UTC day.
            dry_run: List the scheduled times without running them.
        """

    def cancel_run(self, name: str) -> ListedRun | RunState:
        """Cancels a training run. No model version is registered."""

    def check(self, service: str | FeatureService) -> ConsistencyCheck:
        """Compares served feature values with their offline recomputation."""

    def check_monitor(self, monitor: str, until: TimestampLike | None = None) -> MonitorCheck:
        """Checks for drift by comparing recent data with the champion's training data.

        Args:
            until: The end of the monitor's window. Default: now.
        """

    def check_rollout(self, deployment: str) -> RolloutOutcomes:
        """Compares both versions on ground truth and rolls back the candidate if it is worse."""

    def compare_models(
        self, reference: VersionLike, other: VersionLike
    ) -> Listing[ComparedModelMetric]:
        """Returns the metrics of two versions side by side."""

    def compress(
        self, reference: VersionLike, *, register: bool = False, max_loss: float | None = None
    ) -> CompressionResult:
        """Evaluates compressed variants of a version and selects the cheapest acceptable one.

        Args:
            register: Register the selected variant as a new version.
            max_loss: Maximum loss in the primary metric. Default: 0.5% of its value.
        """

    def create_key(
        self,
        name: str,
        *,
        only: Iterable[str] = ...,
        length: DurationLike | None = None,
        role: str = "",
        projects: Iterable[str] = ...,
        all_projects: bool = False,
    ) -> str:
        """Creates an API key. Its secret is returned only once.

        A key is limited to one project, unless an operator names several or asks for all of them.

        Args:
            name: The key's name, or `PROJECT/NAME` for a project's key.
            only: Limit the key to these models, features or sources, such as `models/eta*`, or let it follow a deployment: `follow/NAME`.
            length: The key's lifetime, such as `90d`. Default: no limit.
            role: Create a control API key with this role: viewer, developer, owner, operator.
            projects: The projects that the key reaches. Default: the one that `only` names, the current project, or the only project.
            all_projects: Reach every present and future project.
        """

    def create_llm_key(
        self,
        name: str,
        *,
        project: str = "",
        user: str = "",
        models: Iterable[str] = ...,
        scopes: Iterable[str] = ...,
        usd_per_month: float = 0.0,
        requests_per_minute: int = 0,
        tokens_per_minute: int = 0,
        days: int = 0,
    ) -> str:
        """Creates a gateway API key. Its secret is returned only once.

        Args:
            project: The project whose rights and budget the key has. Default: only what all may use.
            user: Also charge usage to this user's budget.
            models: The models that it may use, as patterns.
            scopes: The routes that it may use.
            usd_per_month: Monthly budget in USD; 0 for no limit.
            requests_per_minute: Request rate limit; 0 for no limit.
            tokens_per_minute: Token rate limit; 0 for no limit.
            days: The key's lifetime in days; 0 for no limit.
        """

    def create_training_set(
        self,
        rows: Any,
        features: FeatureSelection,
        *,
        project: str | Path | None = None,
        time: str = "event_time",
        inclusive: bool = False,
        since: TimestampLike | None = None,
        until: TimestampLike | None = None,
        every: DurationLike | None = None,
        label: Label | str | None = None,
        within: DurationLike | None = None,
        label_on: str | Iterable[str] | None = None,
        label_id: str | None = None,
        unlabelled: Literal["null", "drop"] = "null",
        as_of: TimestampLike | None = None,
        splits: Mapping[str, tuple[TimestampLike | None, TimestampLike | None]] | None = None,
        shares: Mapping[str, float] = ...,
        **written: Unpack[WrittenOptions],
    ) -> CreatedTrainingSet:
        """Runs a point-in-time join and stores the result as a reproducible training set.

        Args:
            rows: A table with entity keys and a time column.
            features: An applied feature service, or `view:feature,view:*`.
            project: A project's definitions, to use instead of the applied ones.
            time: The rows' time column.
            inclusive: Also use events at exactly the row's time.
            since: Without rows, generate them from this time on.
            until: Without rows, generate them up to this time.
            every: Generate a row per entity at this interval, such as `1d`. Default: one row at the end for each entity seen in the period.
            label: Add a column `label`. A `Label`, or its name in the project, is null for immature rows. `source:column` gives the first value after the row's time.
            within: The maximum delay between a row and its label. Default: `7d`.
            label_on: The columns to match labels on. Default: the entity keys.
            label_id: Match labels by this id column, and use the newest label.
            unlabelled: What becomes of rows without a label.
            as_of: Read the lake as of this time; a date means the end of that day.
            splits: Maps split names to periods: `(from, until)` in Python, and `FROM..UNTIL` in JSON.
            shares: Maps split names to percentages of entities.
            written: Parsing options, such as `times`, the time zone.
        """

    def decide(
        self, experiment: str, arm: str, reason: str, *, force: bool = False
    ) -> DecidedExperiment:
        """Ends an experiment and deploys the chosen arm's version.

        Args:
            arm: The arm whose version should get all traffic.
            reason: The reason, for the audit log.
            force: Deploy the version without its check.
        """

    def delete(self, kind: str, name: str | Definition | CanvasModel) -> None:
        """Deletes a resource, unless other resources depend on it.

        Args:
            kind: The resource kind, such as Deployment. It may be plural.
        """

    def derive(
        self, source: str | Source, *, full: bool = False, skip_check: bool = False
    ) -> DeriveResult:
        """Brings a derived table up to date, after any derived tables that it reads.

        It publishes nothing, and fails, if the rows depend on data from their future.

        Args:
            source: The source's name. In Python, also the source, which is applied if it is new.
            full: Recompute every row, not just the affected days.
            skip_check: Publish without the leak check. This is audited, and joins warn about it.
        """

    def describe(
        self, ref: str | Definition | CanvasModel, *, code: bool = False
    ) -> (
        FeatureDescription
        | ViewDescription
        | ServiceDescription
        | SourceDescription
        | ColumnDescription
        | ModelInputsDescription
    ):
        """Describes a view, feature, service, source, column or model, including its consumers.

        ``usersElsewhere`` is the number of consumers in projects that the caller cannot access.

        Args:
            ref: A view, service, source or model, or `view:feature` or `source.column`.
            code: Include the stored functions or query.
        """

    def doctor(self) -> Listing[DoctorFinding]:
        """Checks the installation and suggests fixes. Members see only their projects' checks."""

    def example(self, model: str | CanvasModel) -> PredictionExample:
        """Returns an example request for a served model, taken from its training set.

        Args:
            model: The name under which the model is served, by default its family's.
        """

    def experiment(
        self, name: str, *, until: TimestampLike = "", segment: str = ""
    ) -> ExperimentReport:
        """Validates an experiment's traffic assignment and compares its arms.

        Args:
            until: Use only data before this time. Default: now.
            segment: Break down the results by this key or field.
        """

    def explain(self, request_id: str, *, of: str = "") -> PredictionExplanation:
        """Returns each feature's contribution to a served prediction.

        Args:
            request_id: The response's `request_id`. Append `/N` to select row N, from 0.
            of: The class, target or quantile. Default: the likeliest class, or the first.
        """

    def followers(self) -> Listing[ListedFollower]:
        """Lists the processes that follow deployments, with their versions, lag and problems."""

    def keys(self) -> Listing[ListedApiKey]:
        """Lists the active API keys, without their secrets. Owners see their projects' keys."""

    def lineage(self, reference: VersionLike) -> ModelLineage:
        """Returns a version's inputs and the versions derived from it."""

    def llm_costs(self, by: str = "project,model", days: int = 30) -> Listing[LlmCost]:
        """Returns requests, tokens and costs for the caller's projects over the last ``days``.

        ``by`` is a comma-separated list of dimensions to group by: day, project, key, user, model or
        served (the provider's model).

        Args:
            days: The number of days, including today.
        """

    def llm_keys(self) -> Listing[ListedLlmKey]:
        """Lists gateway API keys, without their secrets. Owners see their projects' keys."""

    def llm_models(self) -> Listing[LlmModel]:
        """Lists the gateway's models with their targets and policies."""

    def llm_spend(self, unlimited: bool = False) -> Listing[LlmAccount]:
        """Lists each account's spend and limit.

        Set ``unlimited`` to include accounts whose limit is null. Members see the accounts of their
        projects and of those projects' users and keys.
        """

    def logs(self, request_id: str = "", since: DurationLike = "1d") -> Listing[LogEntry]:
        """Returns log entries from all processes, oldest first, optionally for one request.

        Members see only the entries for their projects' models, feature services and streams.

        Args:
            request_id: Only this request's log lines and predictions.
            since: How far back to look, such as `2h` or `7d`.
        """

    def maintain(
        self,
        table: str | Source | None = None,
        *,
        project: str | Path | None = None,
        dry_run: bool = False,
    ) -> Listing[MaintainedTable]:
        """Compacts small files and expires old snapshots. Also runs automatically.

        Args:
            table: The table to maintain. Default: all tables.
            project: A project's definitions, to use instead of the applied ones.
            dry_run: Show the changes without applying them.
        """

    def materialize(
        self,
        view: str | FeatureView,
        until: TimestampLike | None = None,
        *,
        full: bool = False,
        force: bool = False,
    ) -> MaterializeResult:
        """Loads a view's history into the online store.

        Args:
            until: Only load rows that were available before this time.
            full: Rebuild from the entire history, not just the new rows.
            force: Go on if that empties the view, or takes over another installation's store.
        """

    def measure_difference(self, reference: VersionLike, other: VersionLike) -> ModelDifference:
        """Compares two versions' primary metric on the newer version's test rows.

        ``low`` and ``high`` bound the 95% interval of the difference. ``mayBeChance`` is true if the
        difference is not significant.
        """

    def model(self, reference: VersionLike) -> ModelDetails:
        """Returns the details of the version ``FAMILY[:VERSION|@ALIAS]``.

        A family stands for its champion, or for its latest version if it has none.
        """

    def model_health(self, family: str | CanvasModel = "") -> Listing[ModelHealth]:
        """Returns the health findings for each champion, least healthy first.

        Args:
            family: A model family. Default: all.
        """

    def models(self, family: str | CanvasModel = "") -> Listing[ListedModel]:
        """Lists model versions by family and number, optionally for one family."""

    def next_command(self) -> NextStep:
        """Suggests the next command to run to serve a model, or an empty string if none applies."""

    def offline_views(self, service: FeatureSelection) -> list[str]:
        """Lists the service's views that have not been materialized.

        Args:
            service: An applied feature service, or `view:feature,view:*`.
        """

    def overview(self) -> PlatformOverview:
        """Returns the on-call overview: open issues, service levels, traffic and streams."""

    def predict_raw(
        self, model: str | CanvasModel, body: Mapping[str, Any], *, explain: bool = False
    ) -> PredictionResponse:
        """Sends a request in the prediction service's JSON format to a served model.

        Args:
            model: The name under which the model is served, by default its family's.
            explain: Include where each feature value came from.
        """

    def preview(
        self,
        rows: Any,
        source: str | Source | None = None,
        *,
        project: str | Path | None = None,
        limit: int = 3,
        **written: Unpack[WrittenOptions],
    ) -> FilePreview:
        """Shows how a file would be parsed: columns, types, sample values and ambiguities.

        Args:
            rows: A file, a folder or a table.
            source: Parse the file with this source's schema. By default, one is suggested.
            project: A project's definitions, to use instead of the applied ones.
            limit: The number of rows to show.
            written: Parsing options, such as `times`, the time zone.
        """

    def promote_prompt(
        self, reference: str, label: str = "production", *, force: bool = False, reason: str = ""
    ) -> PromotedPrompt:
        """Assigns a label to the prompt version ``NAME@VERSION``.

        Requests that specify no version use the version labeled ``production``. The version must not
        break the callers of the one that has the label now, or score worse on the same cases.

        Args:
            label: The label to assign.
            force: Go on even if it breaks callers or scores worse. Needs a reason.
            reason: The reason, for the audit log.
        """

    def prompt(self, reference: str) -> PromptVersion:
        """Returns a prompt version, given as ``NAME``, ``NAME@VERSION`` or ``NAME@LABEL``."""

    def prompts(self) -> Listing[ListedPrompt]:
        """Lists stored prompts, each with its latest version and evaluation score."""

    def prune_models(
        self, *, keep: int = 10, older_than: DurationLike = "90d", dry_run: bool = True
    ) -> ModelPruningResult:
        """Deletes the packages of old, unused versions, but retains their metadata.

        Args:
            keep: The number of newest versions to keep in each family.
            older_than: Only prune versions older than this.
            dry_run: Only report what would be deleted.
        """

    def publish(self) -> Listing[PublishedTable]:
        """Publishes the lake's tables to the external catalog. ``problem`` says why one failed."""

    def quality(
        self,
        family: str | CanvasModel,
        *,
        since: TimestampLike | None = None,
        until: TimestampLike | None = None,
        every: DurationLike | None = None,
        within: DurationLike | None = None,
    ) -> LiveQuality:
        """Evaluates each version's logged predictions against ground truth.

        Args:
            since: Ignore predictions before this time.
            until: Use only predictions before this time.
            every: Group by this interval, such as `1d` or `6h`.
            within: The maximum delay from prediction to outcome. Default: the label's, or else `7d`.
        """

    def rebuild(self, reference: VersionLike) -> RebuiltModel:
        """Retrains a version from its recorded inputs and checks that the package is identical."""

    def rebuild_set(self, id: str, out: str | Path = "") -> RebuiltTrainingSet:
        """Rebuilds a training set and compares it with the original. It can keep the rows as Parquet.

        The result's ``answer`` is ``bit-equal``, ``erased``, ``gone`` or ``different``.
        """

    def remove_follower(self, name: str) -> RemovedFollower:
        """Removes a follower, which then no longer raises alerts, and stops if it ever returns."""

    def repair(self) -> Listing[RepairedView]:
        """Loads the online views again that a restore, an undo or a loss of data has left wrong.

        A running platform does this by itself.
        """

    def replay(self, source: str | Source) -> ReplayedTopic:
        """Reprocesses a topic's dead letters, and ingests any that are now valid.

        To replay the logged requests of a deployment, use ``replay_deployment``.
        """

    def resource(self, kind: str, name: str | Definition | CanvasModel) -> ResourceDetails:
        """Returns a resource with its status and history (``events``).

        Args:
            kind: The resource kind, such as Deployment. It may be plural.
        """

    def resume(self, source: str | Source, start: str = "") -> ResumedTopic:
        """Resumes consuming a source's Kafka topic after the stream has stopped.

        Args:
            start: Where to resume if offsets were reset or the topic is new: `earliest`, `latest`, or partitions with offsets, as in `0:120,1:95`.
        """

    def revoke_key(self, name: str) -> None:
        """Revokes an API key within a second. Owners can revoke the keys of their projects."""

    def revoke_llm_key(self, name: str) -> None:
        """Revokes a gateway API key. The gateway rejects the key within a second."""

    def runs(self, family: str | CanvasModel = "", limit: int = 100) -> Listing[ListedRun]:
        """Lists training runs, newest first."""

    def search_models(
        self, *conditions: str, sort: str = "", after: str = "", limit: int = 50
    ) -> Listing[ModelSearchHit]:
        """Returns the model versions that match all conditions, newest or best first.

        Args:
            conditions: Filters like `auc>0.7`, `team=eta` or `alias=champion`.
            sort: Sort by a metric (best first) or a parameter.
            after: The last version of the previous page.
            limit: The maximum number of results.
        """

    def sets(self) -> Listing[TrainingSetRecord]:
        """Lists the training sets in the caller's projects, newest first."""

    def signing_key(self) -> str:
        """Returns the public key that signs exported models and the responses to followers."""

    def silence(
        self, resource: str | Definition | CanvasModel, length: DurationLike, reason: str = ""
    ) -> SilencedResource:
        """Temporarily silences the alerts for a resource or platform component.

        Args:
            resource: `Kind/name`, such as `Deployment/eta`.
            length: How long, such as `2h`. `0s` ends a silence.
            reason: The reason, for the audit log.
        """

    def slo(self, project: str = "") -> Listing[DeploymentSlo]:
        """Returns each deployment's SLOs, measured service levels and remaining error budget.

        Args:
            project: The project to report on. Default: all that you can view.
        """

    def snapshot(self) -> Listing[OutageSnapshot]:
        """Saves the features of tier 1 models as a fallback for online store outages."""

    def stats(
        self,
        view: str | FeatureView,
        *,
        since: TimestampLike | None = None,
        until: TimestampLike | None = None,
        rows: int = 50000,
    ) -> ComputedStatistics:
        """Computes and stores statistics of a view's features.

        Args:
            since: Only sample events from this time on.
            until: Only sample events before this time.
            rows: Sample at most this many events.
        """

    def status(self) -> Listing[ProcessStatus]:
        """Returns the desired and actual state of each process that the caller may view."""

    def table_history(self, table: str | Source) -> Listing[TableSnapshot]:
        """Lists a table's snapshots, newest first."""

    def tables(self) -> Listing[ListedTable]:
        """Lists the tables in the caller's projects, with their sizes and snapshot counts."""

    def test_alerts(self) -> None:
        """Sends a test alert and its resolution to all receivers to verify delivery."""

    def training_set(self, id: str) -> TrainingSetRecord:
        """Returns a training set's inputs and location. Accepts an id or a unique prefix."""

    def undo(
        self,
        kind: str,
        name: str,
        to: int | None = None,
        reason: str = "",
        *,
        dry_run: bool = False,
    ) -> UndoResult:
        """Restores an earlier spec of a resource as a new generation.

        Args:
            kind: The resource kind, such as Deployment. It may be plural.
            to: The generation to restore. Default: the previous one, unless the last change was an undo.
            reason: The reason, for the audit log.
            dry_run: Only show the changes.
        """

    def undo_prompt(
        self,
        name: str,
        label: str = "production",
        *,
        reason: str = "",
        from_version: int | None = None,
        to_version: int | None = None,
    ) -> UndoneRollout:
        """Returns a prompt's label to its previous version, unless that was done already.

        Args:
            label: The label to move back.
            reason: The reason, for the audit log.
            from_version: The version to undo. It is an error if a newer one has taken over.
            to_version: The earlier version to return to.
        """

    def verify_audit(self) -> Listing[AuditLogVerification]:
        """Checks every audit log for tampering. ``problem`` is empty for an intact log."""

    def write_backtest_predictions(self, run: str, out: str | Path) -> BacktestPredictions:
        """Writes the scored rows of a backtest that was started with ``predictions``, as Parquet."""

    def write_join(
        self,
        rows: Any,
        features: FeatureSelection,
        out: str | Path,
        *,
        project: str | Path | None = None,
        time: str = "event_time",
        inclusive: bool = False,
        since: TimestampLike | None = None,
        until: TimestampLike | None = None,
        every: DurationLike | None = None,
        label: Label | str | None = None,
        within: DurationLike | None = None,
        label_on: str | Iterable[str] | None = None,
        label_id: str | None = None,
        unlabelled: Literal["null", "drop"] = "null",
        as_of: TimestampLike | None = None,
        **written: Unpack[WrittenOptions],
    ) -> JoinSummary:
        """Runs a point-in-time join, and writes the result to a Parquet, CSV or Arrow file.

        Args:
            rows: A table with entity keys and a time column.
            features: A feature service, or `view:feature,view:*`.
            project: A project's definitions, to use instead of the applied ones.
            time: The rows' time column.
            inclusive: Also use events at exactly the row's time.
            since: Without rows, generate them from this time on.
            until: Without rows, generate them up to this time.
            every: Generate a row per entity at this interval, such as `1d`. Default: one row at the end for each entity seen in the period.
            label: Add a column `label`. A `Label`, or its name in the project, is null for immature rows. `source:column` gives the first value after the row's time.
            within: The maximum delay between a row and its label. Default: `7d`.
            label_on: The columns to match labels on. Default: the entity keys.
            label_id: Match labels by this id column, and use the newest label.
            unlabelled: What becomes of rows without a label.
            as_of: Read the lake as of this time; a date means the end of that day.
            written: Parsing options, such as `times`, the time zone.
        """
