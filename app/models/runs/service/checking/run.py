"""A run that judges a registered version by the applied model's rows and gates."""

from __future__ import annotations

from dataclasses import dataclass, replace

from tondo.app.catalog.version_checks import CHECK_KEY
from tondo.app.control.client import ControlledGallery
from tondo.app.errors import NotFound
from tondo.app.installation.cluster import connect
from tondo.app.models.runs.results import TrainingResult
from tondo.app.models.runs.service import run_folder
from tondo.app.models.runs.service.evidence import seen_rows_of
from tondo.app.models.runs.service.run import Run
from tondo.app.models.runs.service.run_rights import check_run_rights
from tondo.app.models.runs.service.runs import evaluation_findings
from tondo.features.definitions.plan import ServicePlan
from tondo.features.findings import Finding
from tondo.training.canvas import CanvasModel, TimeSplit
from tondo.training.dataset import TrainingFrame
from tondo.training.definition.label_leaks import label_leaks
from tondo.training.definition.spine_checks import row_source
from tondo.training.errors import NoRows
from tondo.training.gallery import Gallery, ModelVersion, check_not_pruned
from tondo.training.gates.comparison import frame_for_service
from tondo.training.gates.label_change import VersionLabel, describe_label_change
from tondo.training.gates.objections import leaks_into
from tondo.training.gates.promotion import Decision, Hold, Promote
from tondo.training.gates.registered import judge_registered
from tondo.training.run import Evidence, run_steps


@dataclass(frozen=True, slots=True)
class CheckRun(Run):
    """Reads rows as a training does, but scores an existing version instead of fitting one."""

    def _check_edits_and_execute(self) -> TrainingResult:
        check_not_pruned(version := self._version)
        check_run_rights(self.request, self._row_source)
        if self.cluster is not None:
            connect(self.cluster)
        try:
            return replace(self, rival_plans=[self._plan()])._run_model(self._model_for_both())
        except (NoRows, NotFound) as error:
            lacks_table = not {*self.platform.tables()} >= {*self.model.spine.tables()}
            if not (isinstance(error, NoRows) or lacks_table):
                raise
            is_import, why = version.lineage.origin, error.what
            decision = Promote(why) if is_import else Hold(f"it could not be checked: {why}")
            return self._conclude(decision, decision, has_rows=False)

    @property
    def _version(self) -> ModelVersion:
        assert self.request.check is not None
        with self.platform.gallery() as gallery:
            return gallery.get(self.model.family, self.request.check.version)

    @property
    def _predecessor(self) -> ModelVersion | None:
        assert self.request.check is not None
        with self.platform.gallery() as gallery:
            number = self.request.check.against
            return gallery.get(self.model.family, number) if number else None

    def _find_champion(self, gallery: Gallery) -> ModelVersion | None:
        return self._predecessor

    def _model_for_both(self) -> CanvasModel:
        """Moves a fixed split past what either version has learned here, as ``--set`` may have."""
        model = replace(self.model, baselines=(), step_resources={})
        if not isinstance(model.split, TimeSplit):
            return model
        ends = [model.split.ends()]
        for version in filter(None, (self._version, self._predecessor)):
            parameters = version.lineage.parameters
            if not version.lineage.origin and parameters.keys() >= ends[0].keys():
                ends.append({name: parameters[name] for name in ends[0]})
        latest = {name: max(each[name] for each in ends) for name in ends[0]}
        return replace(model, split=model.split.ending(**latest))

    def _plan(self) -> ServicePlan:
        return self.platform.package(self._version.digest).plan

    def _leaks(self) -> list[Finding]:
        manifest, spine = self.platform.package(self._version.digest).manifest, self.model.spine
        source = row_source(spine, self.platform.library().sources())
        return leaks_into(manifest, label_leaks(spine, source, manifest.plan, None))

    def _train_and_evaluate(self) -> TrainingResult:
        model, version = self.model, self._version
        gallery = ControlledGallery(self.platform, self.commands)
        inputs = self._with_comparison_rows(self._build_inputs(gallery, self._predecessor))
        if hold := self._label_hold(frame_for_service(model.service, inputs.frames, inputs.plans)):
            return self._conclude(hold, hold, has_rows=False)
        dataset = run_steps(model, inputs, self._build_ports(gallery), "prepare").outputs["prepare"]
        package, seen = (
            self.platform.package(version.digest),
            seen_rows_of(self.platform.home, model, self.code, version),
        )
        return self._conclude(*judge_registered(model, inputs, dataset.value, package, seen))

    def _label_hold(self, frame: TrainingFrame) -> Hold | None:
        version = self._version
        change = describe_label_change(
            VersionLabel(version.target, version.lineage.training_set),
            VersionLabel(self.model.spine.label_text(), str(frame.record.get("id", ""))),
            self.platform.home.training_sets,
        )
        return Hold(f"since its training, {change}") if change else None

    def _conclude(
        self, alone: Decision, decision: Decision, *, has_rows: bool = True
    ) -> TrainingResult:
        run_folder.commit(self.folder)
        findings = evaluation_findings(self.platform, self._version)
        evidence = Evidence(alone, decision, self._leaks())
        check = self._record_check(self._predecessor, evidence, findings)
        self.evidence[CHECK_KEY] = replace(check, has_rows=has_rows).data()
        return {
            "run": self.request.run_id,
            "family": self.model.family,
            "version": None,
            "why": f"{self.request.why}: {decision.why}",
        }
