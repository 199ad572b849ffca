"""A run that backtests a model instead of registering a version."""

from __future__ import annotations

import time
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

from tondo.app.catalog.row_origins import record_origin
from tondo.app.data.features import derived_table_warnings
from tondo.app.errors import BadInput
from tondo.app.installation.cluster import connect
from tondo.app.models.runs.results import TrainingResult
from tondo.app.models.runs.service import run_folder
from tondo.app.models.runs.service.backtesting.files import PREDICTIONS_FILE, work_folder
from tondo.app.models.runs.service.backtesting.rows import BacktestRowSource
from tondo.app.models.runs.service.request import BacktestOptions
from tondo.app.models.runs.service.run import Run
from tondo.app.models.runs.service.run_sharing import has_custom_steps, share_project
from tondo.app.models.runs.service.spine_origins import spine_origins
from tondo.app.models.runs.service.trainers import create_trainer
from tondo.app.projects.user_code import store_plan_functions
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import duration
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.language.zones import utc_time
from tondo.features.system.shared_files import open_share
from tondo.training.backtest.dates import Calendar
from tondo.training.backtest.engine import run_backtest
from tondo.training.backtest.fitting import FoldFitter, FoldWorkers
from tondo.training.backtest.fold_model import FoldModel, train_fold
from tondo.training.backtest.folds import plan_folds
from tondo.training.backtest.hindsight import hindsight_warnings, with_label_delay
from tondo.training.backtest.prediction_file import open_prediction_file
from tondo.training.backtest.results import BacktestResult
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import TrainingFrame
from tondo.training.definition.spine_checks import row_source
from tondo.training.gallery import MemoryGallery
from tondo.training.progress import Progress
from tondo.training.run import RunPorts, create_context
from tondo.training.run_inputs import RunInputs
from tondo.training.steps import RunContext
from tondo.training.trainers.port import LazyTrainer


class BacktestRun(Run):
    """Trains and scores the folds of a backtest. It never opens the registry for writing."""

    def _run_model(self, model: CanvasModel) -> TrainingResult:
        if model.candidates:
            raise BadInput(
                f"{model.family} has candidates, which backtests do not support",
                f"To test on an earlier period, run: tondo train {model.family} --set "
                "test_until=TIME",
            )
        start_time = time.perf_counter()
        has_parent = bool(model.start_from)  # which may know a fold's future
        model = replace(model, baselines=(), start_from="")
        with work_folder(self.folder) as folder, ExitStack() as stack:
            result = replace(self, model=model)._backtest(folder, stack)
        if has_parent:
            result["training_rows"] += " Each fold is trained from scratch, without start_from."
        run_folder.commit(self.folder)
        result["seconds"] = round(time.perf_counter() - start_time, 3)
        return {
            "run": self.request.run_id,
            "family": model.family,
            "version": None,
            "why": f"backtest: {result['conclusion']}",
            "backtest": result,
        }

    def _backtest(self, folder: Path, stack: ExitStack) -> BacktestResult:
        model, options, caching = self.model, self.request.backtest, self._open_step_cache()
        assert options is not None
        # --label-delay decides which rows are known. It adds no gaps, as tondo train would not.
        delayed_model = with_label_delay(model, options.label_delay)
        service = self._edited_service or self._row_source.resolve_plans()[model.service]
        store_plan_functions(self.platform, [service])  # the service may not be applied
        reader = replace(self._row_source, model=delayed_model)
        join = reader.create_join()
        source = BacktestRowSource(self.platform, delayed_model, service, join, folder)
        spine = source.select_known_rows(reader.read_labeled_spine({service.name: service}))
        plan = plan_folds(
            model, spine, _calendar(model, options), partial(reader.was_covered, spine)
        )
        for origin in spine_origins(model, plan.rows.column_names):  # the cache keeps these rows
            record_origin(self.folder, origin)
        self._report_progress(Progress(f"join {service.name}"))
        rows, remarks = source.add_features(plan.rows, caching.cache if caching else None)
        write = None
        if options.predictions:
            path = folder / PREDICTIONS_FILE
            write = stack.enter_context(open_prediction_file(path, model, rows.schema))
        context = self._create_context(service, folder)
        fitter = FoldFitter(context, rows, self._open_workers(folder, stack), caching)
        result = run_backtest(plan, fitter, options.every, write)
        stack.close()
        if options.predictions:
            path.rename(self.folder / PREDICTIONS_FILE)
        if options.label_delay:
            result["training_rows"] += f" Labels are known after {duration(options.label_delay)}."
        source_warnings = self._source_warnings(service, plan.folds[0].start)
        result = with_findings(
            result, [*self._edit_warnings(), *spine.remarks, *source_warnings, *remarks]
        )
        result["on_ray"] = self.cluster is not None
        return result

    @property
    def _edited_service(self) -> ServicePlan | None:
        return self.edits.plan if self._tests_project else None

    @property
    def _tests_project(self) -> bool:
        return self.request.backtest is not None and self.request.backtest.tests_project

    def _edit_warnings(self) -> list[Finding]:
        edits, service = self.edits, self.model.service
        hint, are_tested = "To test the change, run tondo apply.", self._tests_project
        if self._edited_service is None:
            return edits.warnings(
                service,
                "To test the change, pass the project's folder with --project."
                if edits.plan
                else hint,
                are_tested=are_tested,
            )
        text = "The features are the project's, which differ from those applied."
        return [
            Finding("unapplied-features", text, subject=service),
            *replace(edits, features=()).warnings(service, hint, are_tested=are_tested),
        ]

    def _create_context(self, service: ServicePlan, folder: Path) -> RunContext:
        return RunContext(
            model=self.model,
            frame=TrainingFrame(service, (), {}),
            run_id=self.request.run_id,
            folder=folder,
            trainer=LazyTrainer(partial(create_trainer, self.platform, self.model, self.cluster)),
            clock=self.platform.clock,
            report=self._report_progress,
        )

    def _open_workers(self, folder: Path, stack: ExitStack) -> FoldWorkers:
        # Such a model places its own steps and workers, which could wait forever for other folds.
        if self.cluster is None or self.model.step_resources or self.model.resources.workers != 1:
            return FoldWorkers(lambda context: partial(self._train_fold, context))
        connect(self.cluster)
        from tondo.app.models.runs.service.backtesting.ray_folds import ray_workers

        # Nodes that share the home may still lack the project.
        code_exchange = "" if self.cluster.is_managed else self._exchange or str(folder.absolute())
        share = stack.enter_context(open_share(code_exchange))
        project = None
        if has_custom_steps(self.model):
            project = share_project(share, self.file, self.platform.home.root)
        return stack.enter_context(ray_workers(self.model, project, self._exchange))

    def _train_fold(self, context: RunContext) -> FoldModel:
        frames = {context.model.service: context.frame}
        inputs = RunInputs(context.run_id, frames, context.folder, self.code)
        ports = replace(self._build_ports(MemoryGallery(context.clock)), report=context.report)
        return self._executor(_run_fold, context.model, inputs, ports)

    def _source_warnings(self, service: ServicePlan, first_date: int) -> list[Finding]:
        spine = self.model.spine
        sources = [] if spine.served else [each.view.source for each in service.views]
        sources += spine.sources()
        sources += filter(None, [row_source(spine, self.platform.library().sources())])
        return [
            *hindsight_warnings(sources, spine.place, self.platform.lake(), first_date),
            *derived_table_warnings(self.platform, sources, {}),
        ]


def _run_fold(model: CanvasModel, inputs: RunInputs, ports: RunPorts) -> FoldModel:
    return train_fold(create_context(model, inputs, ports), ports.elsewhere)


def _calendar(model: CanvasModel, options: BacktestOptions) -> Calendar:
    labels = model.spine.window_labels().values()
    zone = next(filter(None, (model.spine.zone, *(label.zone for label in labels))), None)
    start, end = (
        utc_time(time, zone) if zone and is_date and time is not None else time
        for time, is_date in (
            (options.start, options.start_is_date),
            (options.end, options.end_is_date),
        )
    )
    return Calendar(options.every, start, end, zone)
