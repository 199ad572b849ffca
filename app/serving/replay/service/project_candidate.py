"""Turns an unapplied project into a candidate, and lists the changes that it cannot represent."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.definitions import build_library
from tondo.app.catalog.resources import DEFINITIONS
from tondo.app.catalog.specs import DeploymentSpec
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.models.runs import load_project_model, model_file, unpack_project
from tondo.app.operations.permissions import require_role, require_visible
from tondo.app.projects.apply import resolve_resources
from tondo.app.projects.user_code import prepare_unapplied_code
from tondo.app.serving.replay.service.candidate import Candidate, version_candidate
from tondo.app.serving.replay.service.candidate_settings import choose_settings
from tondo.app.serving.replay.service.feature_changes import model_inputs
from tondo.app.serving.replay.service.model_summary import (
    ModelChange,
    ModelFileSummary,
    find_model_change,
)
from tondo.app.serving.replay.service.project_data import DataFileSummary, describe_unloaded
from tondo.app.serving.replay.service.scoring import load_version
from tondo.app.serving.replay.service.traffic import Traffic
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.fingerprint import strip_metadata
from tondo.features.definitions.library import resolve
from tondo.features.definitions.plan import ServicePlan, select_outputs
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.sources import Source
from tondo.features.lineage.output_changes import changed_outputs
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.tables.derived_state import require_derived
from tondo.features.online.recomputing.backfills import with_joined_views
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.naming import short_name
from tondo.serving.errors import Forbidden
from tondo.training.definition.partitions import PARTITION_VIEW
from tondo.training.gallery import ModelVersion
from tondo.training.gates.import_leakage import IMPORTED_KEY
from tondo.training.package import Package

_LOAD_OPTIONS = (
    "dates",
    "decimal",
    "encoding",
    "expect",
    "read_as",
    "sheet",
    "times",
    "topic",
    "units",
)
"""The options of a source that decide what future loads store."""


@dataclass(frozen=True, slots=True)
class ProjectChange:
    """A project's resources and models, and its folder or archive if a model may be trained.

    If ``train`` is None, a model is trained only if the served ones cannot show the change.
    """

    documents: Sequence[Any]
    models: Sequence[ModelFileSummary]
    code: str
    train: bool | None
    data: Sequence[DataFileSummary] = ()


class ProjectComparison:
    """Compares a project with a deployment's version. Checks the caller's access to its inputs."""

    def __init__(
        self, platform: Platform, caller: Identity, traffic: Traffic, change: ProjectChange
    ) -> None:
        self._platform, self._caller = platform, caller
        self._traffic, self._change = traffic, change
        resources = resolve_resources(platform, caller, change.documents)
        prepare_unapplied_code(platform, caller, [resource.spec for resource in resources])
        projects = {resource.project for resource in resources}
        self._name = f"project {', '.join(sorted(projects))}"
        with platform.catalog() as catalog:
            self._applied = {resource.address: resource for resource in catalog.resources()}
            former_views = [*catalog.replaced("FeatureView"), *catalog.resources("FeatureView")]
        self._proposed = {resource.address: resource for resource in resources}
        others = {a: each for a, each in self._applied.items() if each.project not in projects}
        self._resources = others | self._proposed
        self._library = platform.with_table_schemas(
            build_library(self._resources.values(), former_views)
        )
        deployment = self._proposed.get(traffic.resource.address, traffic.resource)
        self._spec = DeploymentSpec.model_validate(deployment.spec)
        family = self._resources.get(f"ModelFamily/{self._spec.family}")
        if family is None:
            raise BadInput(
                f"{self._name} does not define the model {self._spec.family}",
                "Pass the folder of the whole project to --with.",
            )
        self._service, self._project = family.spec["service"], family.project
        self._plan = resolve(self._library, self._service)
        shared_views = {f"FeatureView/{each.view.name}" for each in self._plan.views}
        if family.project not in projects and shared_views.isdisjoint(self._proposed):
            raise BadInput(
                f"{self._name} defines nothing that {traffic.resource.name} uses",
                f"Pass a folder of project {family.project}. A copy in a folder with another name "
                "needs a project.yaml that names the project.",
            )

    def candidate(self, folder: Path, advance: ProgressCallback) -> Candidate:
        """Returns the candidate, which may take a training run."""
        spec, applied_spec = self._spec, self._traffic.spec
        is_moved = (spec.family, spec.reference) != (applied_spec.family, applied_spec.reference)
        if is_moved:
            require_visible(self._caller, self._platform, {"family": spec.family})
        reference = spec.reference if is_moved else self._traffic.version or spec.reference
        version, package = load_version(self._platform, spec.family, reference)
        underived = [*self._underived_sources()]
        self._check_tables()
        redefined, reasons = self._compare_features(package, version, underived)
        model_change = self._model_change(version)
        reasons += filter(None, [model_change.text])
        if is_moved and self._matches_served_version(underived):
            # The project only deploys another version, which may well have other definitions.
            redefined, reasons = select_outputs(self._plan, []), []
        hint = "To replay this with a newly trained model, add --train."
        is_automatic = self._change.train is None and not (
            is_moved or underived or IMPORTED_KEY in version.lineage.parameters
        )
        candidate = None
        if package.manifest.candidates and not self._change.train:
            hint = _RECOMMENDER_HINT
        elif self._change.train or (is_automatic and reasons):
            try:
                candidate = self._train(version, model_change, reasons, folder, advance)
            except Forbidden as error:
                if self._change.train:
                    raise
                hint = f"Replaying this takes a training run, but {error.what}."
        if candidate is None:
            if is_moved or spec.part != applied_spec.part:
                candidate = version_candidate(self._platform, spec.family, reference, spec.part)
                if redefined.outputs:
                    reasons.append(f"{version.name} keeps its definitions of {_list(redefined)}")
            else:
                notes = [_NOT_RETRAINED] if redefined.outputs else []
                notes += filter(None, [model_change.caveat])
                candidate = Candidate(self._name, redefined, notes=notes)
            candidate = replace(candidate, not_replayed=[f"{each}. {hint}" for each in reasons])
        return replace(
            candidate,
            not_replayed=[
                *candidate.not_replayed,
                *self._unreplayable(version, package.plan, underived),
            ],
            notes=[*candidate.notes, *self._other_changes()],
        )

    def _check_tables(self) -> None:
        """Raises the Conflict that loading rows would, if a changed source misfits its table."""
        lake = self._platform.lake()
        for source in _sources(self._plan):
            is_stored = source.derived is None and source.table in lake.tables()
            if is_stored and self._is_changed(f"Source/{source.name}"):
                lake.describe(source.table).spec.missing_columns(source_table_spec(source))

    def _matches_served_version(self, underived: Sequence[Source]) -> bool:
        if self._traffic.version is None or self._spec.family != self._traffic.spec.family:
            return False
        version, package = load_version(self._platform, self._spec.family, self._traffic.version)
        redefined, reasons = self._compare_features(package, version, underived)
        return not (redefined.outputs or reasons or self._model_change(version).text)

    def _compare_features(
        self, package: Package, version: ModelVersion, underived: Sequence[Source]
    ) -> tuple[ServicePlan, list[str]]:
        """Returns the changed outputs that a version can read, and the changes that it cannot."""
        plan, served = self._plan, {output.column: output for output in package.plan.outputs}
        changed = changed_outputs(package.manifest.full_plan, plan)
        outputs = [
            o for o in plan.outputs if o.column in served and served[o.column].dtype == o.dtype
        ]
        redefined = [
            output.column
            for output in outputs
            if (
                output.column in changed
                or repr(output.default) != repr(served[output.column].default)
            )
            and _sources(select_outputs(plan, [output.column])).isdisjoint(underived)
        ]
        added, reasons = changed - served.keys(), []
        if candidates := package.manifest.candidates:
            plans = [candidates.query_plan, candidates.filter_plan]
            plans += [candidates.index_plan] if candidates.nearest else []
            inputs = {output.column for each in plans for output in each.outputs}
            added -= inputs
            if altered := inputs - ({output.column for output in plan.outputs} - changed):
                names = _list(select_outputs(candidates.plan, altered))
                reasons.append(f"The project changes {names}, by which {version.name} finds items")
        if added and version.lineage.parameters.get("without"):  # its package omits those features
            added -= {o.column for o in resolve(self._platform.library(), version.service).outputs}
        if added:
            reasons.append(f"{version.name} does not read {_list(select_outputs(plan, added))}")
        outputs += [each for each in served.values() if each.view == PARTITION_VIEW]
        if lost := model_inputs(package) - {output.column for output in outputs}:
            names = _list(select_outputs(package.plan, lost))
            reasons.append(
                f"The project removes or changes the type of {names}, which {version.name} reads"
            )
        if (plan.lag, plan.delay) != (package.plan.lag, package.plan.delay):
            reasons.append("The service's lag has changed, which affects only training")
        return select_outputs(plan, redefined), reasons

    def _model_change(self, version: ModelVersion) -> ModelChange:
        if f"ModelFamily/{version.family}" not in self._proposed:
            return ModelChange()
        models = {model.family: model for model in self._change.models}
        model = models.get(version.family) or models.get(version.family.partition(".")[2])
        if model is None:
            text = "The request does not describe the model's files, which may have changed"
            return ModelChange(text, keeps_rows=False)
        return find_model_change(self._platform, version, model)

    def _train(
        self,
        version: ModelVersion,
        change: ModelChange,
        reasons: Sequence[str],
        folder: Path,
        advance: ProgressCallback,
    ) -> Candidate:
        from tondo.app.serving.replay.service.training import train_candidate  # slow to import

        require_role(self._caller, Role.DEVELOPER, self._project)
        project = None
        if f"ModelFamily/{self._spec.family}" in self._proposed:
            if not self._change.code:
                raise BadInput(
                    "training needs the project's code", "Send it, or set train to false."
                )
            project = unpack_project(
                self._platform.settings,
                self._caller,
                self._change.code,
                folder / "project",
                self._project,
            )
        file = model_file(self._platform, self._spec.family, project)
        model = replace(load_project_model(self._platform, file), service=self._service)
        if model.candidates:
            raise BadInput("a replay cannot train a model with candidates", _RECOMMENDER_HINT)
        settings = choose_settings(model, version, change)
        candidate = train_candidate(
            self._platform,
            settings,
            file,
            self._library,
            self._spec.part,
            folder / "training",
            advance,
        )
        note = f"The candidate was trained for this replay, and is not registered. {settings.note}"
        notes = [" ".join([*(f"{reason}." for reason in reasons), note]), *candidate.notes]
        return replace(
            candidate,
            name=self._name,
            notes=notes,
            replaces=version.version if version.family == self._traffic.spec.family else None,
        )

    def _underived_sources(self) -> Iterator[Source]:
        """Yields the derived sources, used or changed, whose tables lack the project's rows."""
        used_names = {source.name for source in _sources(self._plan)}
        for source in self._library.sources():
            is_relevant = source.name in used_names or self._is_changed(f"Source/{source.name}")
            if source.derived is not None and is_relevant:
                try:
                    require_derived(self._platform.lake(), source)
                except NotFound, Conflict:
                    yield source

    def _unreplayable(
        self, version: ModelVersion, served: ServicePlan, underived: Sequence[Source]
    ) -> Iterator[str]:
        """Describes the changes that no replay can show."""
        for source in underived:
            yield (
                f"The derived table of {source.name} was not built with this definition. Apply the "
                "source under a new name, run tondo features derive, and replay views that read it."
            )
        tables = self._training_tables(version)
        training_sources = (each for each in self._library.sources() if each.table in tables)
        sources = {f"Source/{s.name}": s for s in (*_sources(self._plan), *training_sources)}
        for address, source in sorted(sources.items()):
            files = [
                f for f in self._change.data if short_name(f.source) == short_name(source.name)
            ]
            if address in self._proposed and (
                unloaded := describe_unloaded(self._platform.lake(), source, files)
            ):
                yield unloaded
            if address in self._applied and address in self._proposed:
                old, new = (
                    to_data(each[address].definition) for each in (self._applied, self._proposed)
                )
                options = [f"{name}=" for name in _LOAD_OPTIONS if old.get(name) != new.get(name)]
                if options and not new.get("at"):
                    yield f"{address} changes {', '.join(options)}, which affects only future rows."
                if options := _wider_admission(
                    self._applied[address].definition, self._proposed[address].definition
                ):
                    yield (
                        f"{address} changes {', '.join(options)}, but the events that its stream "
                        "dropped as late or duplicate are not in the lake."
                    )
        if (served.max_staleness, served.on_stale) != (
            self._plan.max_staleness,
            self._plan.on_stale,
        ):
            yield "max_staleness or on_stale has changed, but the log lacks the age of values."
        if served.clock != self._plan.clock:
            yield "The service's clock has changed, which decides whether requests must have `at`."
        name, owner = self._traffic.spec.served_name, self._traffic.resource
        if self._spec.served_name != name:
            yield f"The deployment would no longer serve the name {name}, which the requests used."
        for address, resource in self._proposed.items():
            is_new = resource.kind == "Deployment" and address not in self._applied
            if is_new and DeploymentSpec.model_validate(resource.spec).served_name == name:
                yield f"{address} would serve {name} in place of {owner.address}."
        if self._spec.fallback != self._traffic.spec.fallback:
            yield "The deployment's fallback has changed, but the log lacks failed requests."

    def _training_tables(self, version: ModelVersion) -> set[str]:
        """Returns the tables of a version's spine, labels and features."""
        with self._platform.catalog() as catalog:
            run = catalog.find("Run", version.lineage.run_id)
        return {*version.lineage.snapshots, run.status.detail.get("table", "") if run else ""}

    def _other_changes(self) -> Iterator[str]:
        if (address := self._traffic.resource.address) not in self._resources:
            yield f"The project no longer defines {address}, which was replayed as it is applied."
        addresses = [
            address
            for address, resource in self._proposed.items()
            if resource.kind not in (*DEFINITIONS, "ModelFamily", "Project")
            and address != self._traffic.resource.address
            and self._is_changed(address)
        ]
        if addresses:
            yield f"The project also changes {', '.join(addresses)}, which was not replayed."

    def _is_changed(self, address: str) -> bool:
        old, new = self._applied.get(address), self._proposed.get(address)
        return new is not None and (
            old is None or strip_metadata(old.spec) != strip_metadata(new.spec)
        )


_RECOMMENDER_HINT = "Apply the project and run tondo train, which compares whole lists."
_NOT_RETRAINED = (
    "The served models read the changed features without being retrained. A deployed version "
    "keeps the definitions that it was trained with; to replay a new one, add --train."
)


def _wider_admission(old: Any, new: Any) -> list[str]:
    """Returns the changed options with which a source would keep events that its stream dropped."""
    if old.stream is None:
        return []
    options = []
    if old.lateness is not None and (new.lateness is None or new.lateness > old.lateness):
        options.append("lateness=")
    if old.id_columns and old.id_columns != new.id_columns:
        options.append("event_id=")
    elif old.id_columns and old.duplicates_within != new.duplicates_within:
        options.append("duplicates_within=")
    return options


def _sources(plan: ServicePlan) -> set[Source]:
    sources = [each.view.source for view in plan.views for each in with_joined_views(view)]
    return {each for source in sources for each in (source, *upstream_sources(source))}


def _list(plan: ServicePlan) -> str:
    return ", ".join(output.ref for output in plan.outputs)
