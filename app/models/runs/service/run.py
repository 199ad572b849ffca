"""Executes a training run and records its outcome."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import pyarrow as pa

from tondo.app.catalog.clearance import Clearance
from tondo.app.catalog.production import production_version
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.run_phases import CANCELLED, FAILED, RUNNING, SUCCEEDED, UNCHANGED
from tondo.app.catalog.run_status import build_run_status, failure_detail
from tondo.app.catalog.specs import CHAMPION
from tondo.app.catalog.version_checks import CHECK_KEY, VersionCheck
from tondo.app.control.client import Control, ControlledGallery
from tondo.app.data.features import (
    derived_sources_of_table,
    derived_table_warnings,
    expired_join_warnings,
    unmaterialized_views,
)
from tondo.app.errors import NotFound, TondoError
from tondo.app.installation.cluster import Cluster, connect
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.jobs.files import write_error, write_progress, write_result
from tondo.app.installation.jobs.submitters import current_job_id
from tondo.app.models.runs.results import TrainingResult
from tondo.app.models.runs.service import run_folder, run_result
from tondo.app.models.runs.service.candidates import read_pairs
from tondo.app.models.runs.service.cluster_fit import check_schedulable
from tondo.app.models.runs.service.compute_usage import USAGE_FILE, Usage, track_usage
from tondo.app.models.runs.service.costs import run_costs
from tondo.app.models.runs.service.evidence import (
    build_check,
    has_same_split,
    run_objections,
    seen_rows_of,
)
from tondo.app.models.runs.service.isolated_steps import IsolatedStepRunner
from tondo.app.models.runs.service.parents import pin_parent
from tondo.app.models.runs.service.project_edits import ProjectEdits, find_project_edits
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.models.runs.service.rows import RowSource
from tondo.app.models.runs.service.run_rights import check_parent_rights, check_run_rights
from tondo.app.models.runs.service.run_sharing import run_exchange, share_project
from tondo.app.models.runs.service.runs import record_run
from tondo.app.models.runs.service.trainers import (
    check_local_gpu,
    create_baseline_trainer,
    create_trainer,
    with_import_step,
    with_unused_column_remark,
)
from tondo.app.models.runs.service.tuning import check_search, tune_model
from tondo.app.models.runs.service.user_errors import locate_user_errors
from tondo.features.batch.bad_value_remarks import bad_value_remarks, without_tracebacks
from tondo.features.definitions.plan import ServicePlan
from tondo.features.findings import Finding
from tondo.features.findings.reporting import raise_errors
from tondo.features.findings.results import read_findings, set_findings
from tondo.features.findings.severities import with_local_severities, with_severities
from tondo.features.offline.checks.column_history import spine_history_remarks
from tondo.features.offline.checks.column_periods import column_period_remarks
from tondo.features.offline.checks.stored_review import stored_data_remarks
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.joining.external_events import external_ranges
from tondo.features.offline.joining.snapshots import pin_snapshots
from tondo.features.offline.training_set import load_training_set, read_bad_values
from tondo.features.system.progress import ProgressCallback
from tondo.features.system.project_folders import find_import_roots
from tondo.features.system.storage import open_storage
from tondo.features.values.number_text import format_score
from tondo.training.caching.cache import StepCache
from tondo.training.caching.keys import Project
from tondo.training.candidates.queries import query_inputs, query_model
from tondo.training.candidates.run_candidates import RunCandidates
from tondo.training.canvas import STEPS, CanvasModel
from tondo.training.checks.constant_remarks import model_constant_remarks
from tondo.training.checks.narrowed_rows import narrowed_row_remarks
from tondo.training.checks.signature_columns import (
    with_signature_check,
    with_signature_order,
)
from tondo.training.definition.gpus import check_gpu_requests
from tondo.training.definition.parameters import check_parameters
from tondo.training.definition.recorded_settings import recorded_settings
from tondo.training.definition.spine_checks import spine_warnings
from tondo.training.gallery import Gallery, ModelVersion, aliases_of
from tondo.training.gates.comparison import frame_for_service
from tondo.training.gates.import_leakage import IMPORTED_KEY
from tondo.training.gates.label_change import VersionLabel, describe_label_change
from tondo.training.gates.learned_rows import rows_to_inherit
from tondo.training.gates.promotion import Decision, Hold, Promote
from tondo.training.naive.knowledge import reads_history
from tondo.training.package.mlflow import unpack_model
from tondo.training.progress import Progress
from tondo.training.provenance import CodeState
from tondo.training.requirements import check_loaded_versions
from tondo.training.rows.label_gaps import split_gaps, split_with_gaps
from tondo.training.rows.labeled_spine import LabeledSpine
from tondo.training.rows.learnable_rows import check_excluded_columns, with_fixed_split
from tondo.training.rows.spine import spine_columns
from tondo.training.run import Evidence, RunExecutor, RunPorts, execute_here, run_model
from tondo.training.run_inputs import RunInputs
from tondo.training.stepping import CacheContext
from tondo.training.trainers.port import LazyTrainer, Trainer
from tondo.training.tuning.trial import add_to_report
from tondo.training.warm_start.loading import load_parent

_RECORDED_FIELDS: Final = (
    "version",
    "metric",
    "value",
    "metrics",
    "better",
    "parameters",
    "promoted",
    "held",
    "inputs",
)
"""The result fields stored with a run for searching and comparing."""


class ProgressFormatter:
    """Formats progress updates, such as ``train: auc 0.7123, 84,000 rows/s``.

    The rate is measured from the step's first update, as workers take a while to start.
    ``clock`` returns seconds.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._step, self._row_count = "", 0
        self._start_count, self._start_time = 0, 0.0

    def __call__(self, progress: Progress) -> str:
        """Formats the step name with its current metrics and throughput."""
        if progress.step != self._step:
            self._step, self._row_count, self._start_count = progress.step, 0, 0
        self._row_count = progress.rows or self._row_count
        if not self._start_count:
            self._start_count, self._start_time = progress.done, self._clock()
        details = [f"{name} {format_score(value)}" for name, value in progress.numbers.items()]
        seconds = self._clock() - self._start_time
        if self._row_count and progress.done > self._start_count > 0 and seconds > 0:
            rate = self._row_count * (progress.done - self._start_count) / seconds
            details.append(f"{float(f'{rate:.2g}'):,.0f} rows/s")
        return f"{progress.step}: {', '.join(details)}" if details else progress.step


@dataclass(frozen=True, slots=True)
class Run:
    """A training run and its dependencies.

    If ``recorded_inputs`` is set, the feature join is skipped. ``code`` is the digest and Git state
    of the model's code at load time. ``spine`` holds the rows once delayed labels are computed,
    and ``labeled_rows`` also those outside the splits.
    """

    platform: Platform
    request: RunRequest
    model: CanvasModel
    file: Path
    cluster: Cluster | None
    commands: Control
    advance: ProgressCallback
    code: CodeState
    format_progress: ProgressFormatter = field(default_factory=ProgressFormatter)
    recorded_inputs: RunInputs | None = None
    spine: LabeledSpine | None = None
    labeled_rows: pa.Table | None = None
    edits: ProjectEdits = field(default_factory=ProjectEdits)
    drafts: Sequence[Resource] = ()
    recommender: RunCandidates | None = None
    champion: ModelVersion | None = None
    """The version whose lists ``recommender`` has."""
    rival_plans: Sequence[ServicePlan] = ()
    promote: Callable[[ModelVersion, VersionCheck], Clearance] | None = None
    """Is called with a new version that has passed the gates, if the request asks for that."""
    evidence: dict[str, Any] = field(default_factory=dict)
    """Status fields that later promotions read. Copies of the run share this dict."""

    @property
    def folder(self) -> Path:
        """The run's working directory."""
        return self.platform.home.training / self.request.run_id

    def recorded(self) -> TrainingResult:
        """Runs the training and records its outcome in a Run resource."""
        with track_usage(self.folder / USAGE_FILE) as usage:
            return self._run_and_record(usage)

    def _run_and_record(self, usage: Usage) -> TrainingResult:
        self._record_status(RUNNING, "training", usage)
        try:
            with run_folder.cancellation_scope(self.folder):
                with locate_user_errors(find_import_roots(self.file)[1]):
                    result = self._check_edits_and_execute()
                detail = {name: result[name] for name in _RECORDED_FIELDS if name in result}
                is_unchanged = bool(result.get("nothingToDo"))
                is_new_version = bool(result["version"]) and not is_unchanged
                message = (
                    f"version {result['version']}: {result['why']}"
                    if is_new_version
                    else result["why"]
                )
                if self.model.gates.naive and "naive" in result and result["promotable"]:
                    naive = result["naive"]
                    message += f"; {naive['rule']} scores {format_score(naive['value'])}"
                write_result(self.folder, result)  # before the status, which clients poll
                self._record_status(
                    UNCHANGED if is_unchanged else SUCCEEDED,
                    message,
                    usage,
                    **detail,
                    **self.evidence,
                )
        except BaseException as error:
            interruption = run_folder.as_interruption(self.folder, error)
            if interruption is None:
                error_message = write_error(self.folder, error).what
                self._record_final_status(FAILED, error_message, usage, **failure_detail(error))
                raise
            canceled_by = run_folder.claim_outcome(self.folder, whoami())
            self._record_final_status(CANCELLED, f"cancelled by {canceled_by}", usage)
            raise interruption from None
        return result

    def _record_final_status(self, phase: str, message: str, usage: Usage, **detail: Any) -> None:
        with suppress(TondoError):  # do not mask the original error
            self._record_status(phase, message, usage, **detail)

    def _check_edits_and_execute(self) -> TrainingResult:
        """Checks which definitions are used before the work starts, which can take hours."""
        if exchange := self._exchange:  # erasures would spare what a killed attempt left there
            open_storage(exchange).clear()
        if self.recorded_inputs is None:
            check_run_rights(self.request, self._row_source)
        if self.recorded_inputs is not None or self.drafts:
            return self._execute()
        run = replace(
            self, edits=find_project_edits(self.platform, self.model, self.file, self.code)
        )
        if run.edits.plan is not None:
            check_run_rights(self.request, self._row_source, run.edits.plan)
        if warnings := run._edit_warnings():
            project = run_objections(self.platform, self.model.family, self.file).project
            rated = with_local_severities(with_severities(warnings, project), self.file.parent)
            raise_errors(rated, "nothing was trained")
        for warning in warnings:
            self._report_progress(Progress(warning.message))
        result = run._execute()
        if not warnings or "backtest" in result:  # a backtest has its own findings
            return result
        return set_findings(result, [*warnings, *read_findings(result)])

    def _execute(self) -> TrainingResult:
        if self.request.file is not None:
            return self._import_file(self.request.file)
        model, step_cache = self.model, self._open_step_cache()
        check_loaded_versions(model.family, model.requirements)
        check_parameters(model, step_cache.cache if step_cache else None)
        if model.without and self.recorded_inputs is None:
            check_excluded_columns(model, self._row_source.resolve_plans()[model.service])
        if self.request.search is not None:
            check_search(self.request.search, model, self.platform.settings)
        if self.cluster is not None:
            connect(self.cluster)
            from tondo.features.on_ray.capacity import read_capacity

            check_schedulable(model, read_capacity())
        check_gpu_requests(model)
        if self.cluster is None and self.request.last != "prepare":
            check_local_gpu(model)
        return self._run_model(model)

    def _import_file(self, path: Path) -> TrainingResult:
        plan = self._row_source.resolve_plans()[self.model.service]
        with unpack_model(path) as (file, mlflow_settings):
            names, family = mlflow_settings.columns, self.model
            model = replace(
                self.model, parameters={**self.model.parameters, IMPORTED_KEY: file.name}
            )
            model = with_signature_order(model, names, plan)
            model = with_import_step(model, replace(self.request, file=file), plan, mlflow_settings)
            model = with_unused_column_remark(with_signature_check(model, names), family, plan)
            return self._run_model(model)

    def _run_model(self, model: CanvasModel) -> TrainingResult:
        model = replace(model, baselines=()) if self.request.is_trial else model
        if model.spine.has_delay and self.recorded_inputs is None:
            return replace(self, model=model)._train_on_delayed_labels()
        model = with_fixed_split(model, self.platform.lake(), self.platform.library().sources())
        return replace(self, model=model)._train_and_evaluate()

    def _train_on_delayed_labels(self) -> TrainingResult:
        """Computes the labels first, because they determine the periods of a rolling split."""
        row_source = self._row_source
        version = self._find_champion(ControlledGallery(self.platform, self.commands))
        champion = None if version is None else self.platform.package(version.digest)
        if self.model.candidates:
            model, spine, recommender = read_pairs(row_source, champion, self.request.as_of)
            run = replace(self, recommender=recommender, champion=version)
        else:
            spine = row_source.read_labeled_spine(
                row_source.resolve_plans(), champion, self.request.as_of
            )
            run = replace(self, labeled_rows=spine.rows)
            model, spine = split_with_gaps(self.model, spine)
        with pin_snapshots(self.platform.lake(), spine.snapshots):
            result = replace(run, model=model, spine=spine)._train_and_evaluate()
        if "findings" in result:
            result = set_findings(result, [*spine.messages, *read_findings(result)])
        return result

    def _find_champion(self, gallery: Gallery) -> ModelVersion | None:
        with suppress(NotFound), self.platform.catalog() as catalog:
            return production_version(catalog, gallery, self.model.family)
        return None

    def _train_and_evaluate(self) -> TrainingResult:
        gallery = ControlledGallery(self.platform, self.commands)
        ports = self._build_ports(gallery)
        champion = self.champion if self.recommender else self._find_champion(gallery)
        with_parent = self._prepare_warm_start()
        model, new_inputs = self.model, self._build_inputs(gallery, champion)
        inputs = with_parent(new_inputs)
        if self.request.is_trial:
            work = partial(
                run_result.run_trial, self.request.last or STEPS[-1], self.request.sample
            )
            return self._executor(work, model, inputs, ports)
        if self.request.search is not None:
            model = tune_model(
                self.request.search,
                model,
                self.platform.settings,
                inputs,
                ports,
                self.cluster,
                self._exchange,
                self._executor,
                partial(share_project, model_file=self.file, home=self.platform.home.root),
            )
        # Without the parent, or each promotion would make the same rows look new to a schedule.
        digest = run_result.inputs_digest(model, new_inputs)
        if self.request.if_new and (
            existing_version := run_result.version_with_inputs(self.platform, digest)
        ):
            return run_result.unchanged_result(model.family, existing_version, self.request.run_id)
        # Erasure does not clean the results of runs.
        data_remarks = [*map(without_tracebacks, self._data_remarks(inputs))]
        spine_remarks = self.spine.remarks if self.spine else ()
        inputs = replace(
            self._with_comparison_rows(inputs),
            objections=run_objections(self.platform, model.family, self.file),
            findings=[*self._edit_warnings(), *spine_remarks, *data_remarks],
            leaks=self._proven_leaks(inputs.plans[model.service]),
        )
        result = run_model(model, inputs, ports, self._executor)
        result = replace(result, remarks=(*result.remarks, *data_remarks))
        if self.request.search is not None:
            add_to_report(result.report)
        findings = [*result.remarks, *inputs.findings]
        check = self._record_check(champion, result.evidence, findings)
        decision, is_promoted = self._promote_if_requested(result.version, result.decision, check)
        result = replace(result, decision=decision)
        service = self.recommender.plan.plan if self.recommender else inputs.plans[model.service]
        views_to_materialize = unmaterialized_views(self.platform.online(), service)
        if self.drafts and not is_promoted:  # its views may not be applied
            views_to_materialize = []
        return run_result.registered_result(
            result, self.request.run_id, is_promoted, views_to_materialize, digest
        )

    def _prepare_warm_start(self) -> Callable[[RunInputs], RunInputs]:
        """Loads the parent before the join, which takes long. The result adds it to the inputs."""
        platform, model = self.platform, self.model
        is_needed = model.start_from and self.recorded_inputs is None
        if not is_needed or not (version := pin_parent(platform, model, self.file, self.folder)):
            return lambda inputs: inputs
        check_parent_rights(platform, self.request, version)
        parent = load_parent(model, version, platform.package(version.digest))
        is_same = has_same_split(self.code, version)
        rows = rows_to_inherit(model, version, platform.home.training_sets, has_same_split=is_same)
        numbers = [version.version] if version.family == model.family else []
        return lambda inputs: replace(
            inputs,
            frames={n: replace(f, parent=parent, inherited=rows) for n, f in inputs.frames.items()},
            parents=tuple(dict.fromkeys([*numbers, *inputs.parents])),
        )

    def _with_comparison_rows(self, inputs: RunInputs) -> RunInputs:
        return replace(
            inputs,
            segment_plan=self._row_source.resolve_segment_plan(inputs.plans),
            labeled_rows=self._rows_for_naive_rules(inputs),
        )

    def _proven_leaks(self, plan: ServicePlan) -> list[Finding]:
        if self.spine is not None:  # it knows how long labels really take
            return [each for each in self.spine.remarks if each.code == "label-leak"]
        return [*spine_warnings(self.model, [plan])]

    def _record_check(
        self, against: ModelVersion | None, evidence: Evidence, findings: Sequence[Finding]
    ) -> VersionCheck:
        check = build_check(
            self.platform, self.request, self.model.family, self.code, against, evidence, findings
        )
        self.evidence[CHECK_KEY] = check.data()
        return check

    def _rows_for_naive_rules(self, inputs: RunInputs) -> pa.Table | None:
        if not reads_history(self.model):
            return None
        if self.labeled_rows is None and self.model.gates.naive:  # only a gate is worth a new read
            return self._row_source.read_labeled_spine(inputs.plans).rows
        return self.labeled_rows

    def _edit_warnings(self) -> list[Finding]:
        """Returns the warning about edits that this run does not use."""
        return self.edits.warnings(
            self.model.service,
            "To use the changes, run tondo apply and train again.",
            are_tested=not (self.request.uses_applied_code or self.request.file),
        )

    def _data_remarks(self, inputs: RunInputs) -> list[Finding]:
        """Returns data quality warnings for the joined features and their source tables."""
        if self.recorded_inputs is not None:
            return []
        tables = self.model.spine.tables()
        sources = [s for table in tables for s in derived_sources_of_table(self.platform, table)]
        if self.model.spine.served:
            return [*derived_table_warnings(self.platform, sources, {})]
        frame = frame_for_service(self.model.service, inputs.frames, inputs.plans)
        plan, lake = inputs.plans[self.model.service], self.platform.lake()
        folder = self.platform.home.training_sets / frame.record["id"]
        training_set, snapshots = load_training_set(folder), frame.record["snapshots"]
        # A recommender's rows change with its candidates, which the metrics cover.
        seen_rows = None if self.request.is_trial or self.recommender else inputs.champion_learned
        gaps = split_gaps(self.model) if self.spine else []
        champion_set = seen_rows.training_set if seen_rows else None
        sources += [each.view.source for each in plan.views]
        ranges = external_ranges([plan], training_set.spine, training_set.join_column)
        return [
            *derived_table_warnings(self.platform, sources, snapshots),
            *bad_value_remarks(plan, read_bad_values(folder), training_set.rows),
            *expired_join_warnings(
                self.platform, plan, training_set.spine, training_set.join_column, snapshots
            ),
            *model_constant_remarks(self.model, plan, lake, folder),
            *stored_data_remarks(
                (each.view for each in plan.views), lake, snapshots, ranges=ranges
            ),
            *self._spine_remarks(plan),
            *(() if self.spine else spine_warnings(self.model, [plan])),
            *(
                narrowed_row_remarks(Path(champion_set.folder), folder, gaps)
                if champion_set
                else ()
            ),
        ]

    def _spine_remarks(self, plan: ServicePlan) -> Iterator[Finding]:
        """Returns warnings for spine columns that are missing for part of the time range."""
        model = self.model
        if self.recommender:
            model, plan = (
                query_model(model),
                query_inputs(plan, self.recommender.plan.filled_columns),
            )
        table, columns = model.spine.table, spine_columns(model, [plan])
        if isinstance(table, str) or table.at is None:
            return spine_history_remarks(self.model.spine.place, columns, self.platform.lake())
        table = table.external_part
        external_table = open_external(table, self.platform.lake())
        values = [name for name in columns if name in table.columns and name != table.event_time]
        return column_period_remarks(external_table, external_table.latest(), values)

    @property
    def _row_source(self) -> RowSource:
        return RowSource(
            self.platform,
            self.model,
            self.file,
            self.folder,
            self.cluster,
            self._report_progress,
            self.request.sample,
            self.spine,
            self.drafts,
            self.rival_plans,
        )

    @property
    def _exchange(self) -> str:
        return run_exchange(self.platform, self.cluster, self.request.run_id)

    @property
    def _executor(self) -> RunExecutor:
        # The train step of an import or a compression is not in the project, so it cannot be sent.
        if not self._exchange or self.request.file or self.recorded_inputs:
            return execute_here
        from tondo.app.models.runs.service.on_workers.driver import WorkerExecutor

        return WorkerExecutor(self.platform.home.root, self.file, self._exchange)

    def _build_ports(self, gallery: Gallery) -> RunPorts:
        connect_ray = partial(connect, self.cluster) if self.cluster else None
        trainer: Trainer = LazyTrainer(
            partial(create_trainer, self.platform, self.model, self.cluster, self._exchange)
        )
        return RunPorts(
            gallery,
            self.platform.artifacts(),
            trainer,
            self.platform.clock,
            self._report_progress,
            baseline_trainer=LazyTrainer(
                partial(create_baseline_trainer, self.platform, self.model, self.cluster)
            ),
            commit=partial(run_folder.commit, self.folder),
            elsewhere=IsolatedStepRunner(
                self.platform.home.root, self.file, connect_ray, self._exchange
            ).run,
        )

    def _build_inputs(self, gallery: Gallery, version: ModelVersion | None) -> RunInputs:
        row_source, champion, seen_rows = self._row_source, None, None
        max_loss = self.platform.settings.training.max_loss
        champion_metrics: dict[str, float | None] = {}
        if version is not None:
            champion = self.platform.package(version.digest)
            seen_rows = seen_rows_of(self.platform.home, self.model, self.code, version)
            champion_metrics = {
                name: version.metric(name) for name in ("auc", str(self.model.metric))
            }
        if self.recorded_inputs is not None:
            inputs = self.recorded_inputs
            join = row_source.create_champion_join(inputs.frames.values())
            inputs = replace(inputs, champion=champion, champion_learned=seen_rows, join=join)
            inputs = replace(inputs, most_lost=max_loss, champion_recorded=champion_metrics)
            return self._with_label(inputs, version)
        plans = row_source.resolve_plans()
        frames = row_source.build_frames(plans, champion, gallery)
        champion_number = aliases_of(gallery.history(self.model.family)).get(CHAMPION)
        inputs = RunInputs(
            run_id=self.request.run_id,
            frames=frames,
            folder=self.folder,
            code=self.code,
            plans=plans,
            champion=champion,
            parents=() if champion_number is None else (champion_number,),
            caching=self._open_step_cache(),
            join=row_source.create_champion_join(frames.values()),
            champion_learned=seen_rows,
            most_lost=max_loss,
            champion_recorded=champion_metrics,
            recommender=self.recommender,
        )
        return self._with_label(inputs, version)

    def _with_label(self, inputs: RunInputs, champion: ModelVersion | None) -> RunInputs:
        """Adds the label definition to the inputs, noting if it differs from the champion's."""
        definition = self.model.spine.label_text()
        if champion is None or self.request.is_trial:
            return replace(inputs, label=definition)
        frame = frame_for_service(self.model.service, inputs.frames, inputs.plans)
        change = describe_label_change(
            VersionLabel(champion.target, champion.lineage.training_set),
            VersionLabel(definition, str(frame.record.get("id", ""))),
            self.platform.home.training_sets,
        )
        return replace(inputs, label=definition, label_change=change)

    def _open_step_cache(self) -> CacheContext | None:
        """Returns the step cache, or None if it is disabled or the model is imported."""
        max_bytes = self.platform.settings.training.cache_bytes
        if self.request.file is not None or not max_bytes:
            return None
        project = Project(self.file, find_import_roots(self.file))
        return CacheContext(
            StepCache(self.platform.home.steps, max_bytes), project, self.request.first
        )

    def _promote_if_requested(
        self, version: ModelVersion, decision: Decision, check: VersionCheck
    ) -> tuple[Decision, bool]:
        """Returns the final decision, since the champion or the applied gates may be others."""
        if self.promote is None or not isinstance(decision, Promote):
            return decision, False
        if (clearance := self.promote(version, check)).state != "passed":
            return Hold(clearance.why), False
        return Promote(clearance.why or decision.why), True

    def _report_progress(self, progress: Progress) -> None:
        step = self.format_progress(progress)
        self.advance(step, progress.done, progress.total)
        write_progress(self.folder, step, progress.done, progress.total)

    def _record_status(self, phase: str, message: str, usage: Usage, **detail: Any) -> None:
        code = self.code
        base_detail = {
            "by": self.request.by or whoami(),
            "parameters": recorded_settings(self.model),
            "code": {"digest": code.digest, "commit": code.commit, "dirty": code.dirty},
            "table": self.model.spine.place,
            **({"draft": True} if self.drafts else {}),
        }
        if phase != RUNNING:
            detail |= run_costs(usage.total(), self.platform.settings.training)
        status = build_run_status(phase, message, self.platform.clock.now(), base_detail | detail)
        spec = self.request.spec(current_job_id())
        record_run(self.commands, self.request.run_id, spec, status)
