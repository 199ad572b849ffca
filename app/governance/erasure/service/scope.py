"""The scope of an erasure: the affected projects and a verdict for each storage location."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import chain
from pathlib import Path

from tondo.app.catalog.inventory import Inventory
from tondo.app.catalog.key_lineage import KeyLineage, KeyOwnership, KeyVerdict
from tondo.app.data.features import load_version_plans
from tondo.app.errors import BadInput, Conflict, DamagedData
from tondo.app.governance.erasure.results import ErasurePlan
from tondo.app.governance.erasure.service import feature_values
from tondo.app.governance.erasure.service.audit import record_attempt
from tondo.app.governance.erasure.service.copies import CopiedData, CopyTracer
from tondo.app.governance.erasure.service.feature_values import KeyBearingColumns
from tondo.app.governance.erasure.service.found_rows import FoundRows
from tondo.app.governance.erasure.service.inventory import add_undeclared_keys, read_inventory
from tondo.app.governance.erasure.service.runtime import ErasureRuntime
from tondo.app.installation.audit_log.entries import REFUSED
from tondo.app.installation.audit_log.record import mark_recorded
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.online import OnlineStores
from tondo.app.monitoring.quality import HISTORY_SUFFIX
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.library import Library
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.subject import Subject
from tondo.features.definitions.views import FeatureView, joined_views
from tondo.features.offline.training_set import RECORD_FILE, load_training_set
from tondo.features.online.placement.markers import RESERVATION_SUFFIX
from tondo.features.online.store import OnlineStore
from tondo.features.online.view_ids import is_index
from tondo.features.system.settings_types import EMBEDDED
from tondo.features.values.naming import did_you_mean
from tondo.serving.prediction_logs.buffer import LOG_PREFIX, base_table_name, table_name
from tondo.training.caching.cache import read_entry_family

_NO_PROJECT = "(no project)"


@dataclass(frozen=True)
class ErasureScope:
    """The storage locations that erasing ``subject`` changes or skips."""

    platform: Platform
    subject: Subject
    lineage: KeyLineage
    runtime: ErasureRuntime = field(default_factory=ErasureRuntime)
    is_backup: bool = False
    original_rows: FoundRows = field(default_factory=FoundRows)
    _predictions: dict[tuple[str, str, int], KeyVerdict] = field(default_factory=dict)

    @property
    def inventory(self) -> Inventory:
        """The inventory of current and past definitions."""
        return self.lineage.inventory

    def at(self, platform: Platform) -> ErasureScope:
        """Returns this scope applied to a copy of the installation, such as a backup."""
        return replace(
            self, platform=platform, runtime=ErasureRuntime(), is_backup=True, _predictions={}
        )

    def online_store(self) -> OnlineStore | None:
        """Opens the online store, if any. A copy leaves the original's servers alone."""
        platform = self.platform
        if self.is_copy and platform.settings.online.servers:
            return platform.online_backend(EMBEDDED) if platform.home.online.exists() else None
        return platform.online() if platform.has_online_store else None

    @property
    def is_copy(self) -> bool:
        """Whether this is a backup, or a former home that a restore has replaced."""
        return self.is_backup or self.platform.home.is_former

    @property
    def owns_lake(self) -> bool:
        """False for a backup whose lake is on the original's servers, and so is clean already."""
        return not (self.is_backup and self.platform.settings.state.url)

    @property
    def owns_log(self) -> bool:
        """False for a backup whose event log is on the original's servers."""
        return not (self.is_backup and self.platform.settings.stream.is_on_server)

    @property
    def shares_servers(self) -> bool:
        """Whether this is a copy whose settings point to any of the original's servers."""
        settings = self.platform.settings
        has_servers = settings.stream.is_on_server or settings.state.url or settings.storage.url
        return self.is_copy and bool(has_servers or settings.online.servers)

    @cached_property
    def projects(self) -> list[str]:
        """The affected projects, sorted; "" stands for resources without a project."""
        batch_verdicts = map(
            self.lineage.table, filter(self.lineage.has_entity, self.inventory.batches)
        )
        verdicts = (*batch_verdicts, *(verdict for _, _, verdict in self._affected_folders))
        return sorted(self.consumer_projects.union(*(verdict.projects for verdict in verdicts)))

    @cached_property
    def consumer_projects(self) -> set[str]:
        """The projects that use the entity, excluding those that only hold copies of its rows."""
        return self.lineage.projects()

    @cached_property
    def copy_tracer(self) -> CopyTracer:
        """The tracer for data that training sets and runs copied from tables."""
        return CopyTracer(self.platform, self.lineage)

    @cached_property
    def _affected_folders(self) -> list[tuple[Path, CopiedData, KeyVerdict]]:
        """The training sets and runs that may contain the entity's keys or rows."""
        training_sets = [
            (path, self.copy_tracer.trace_training_set(path), verdict)
            for path, _, verdict in self.training_sets()
        ]
        runs = [(path, self.copy_tracer.trace_run(path), verdict) for path, verdict in self.runs()]
        return [
            (path, copied_data, v)
            for path, copied_data, v in (*training_sets, *runs)
            if v.erased or copied_data.origins
        ]

    @cached_property
    def _copied_keys_by_family(self) -> dict[str, KeyOwnership]:
        """The key columns of each model family trained on the entity's rows."""
        keys_by_family = defaultdict[str, KeyOwnership](dict)
        for _, copied_data, verdict in self._affected_folders:
            erased_keys = [columns for columns in verdict.erased if columns in copied_data.answers]
            for family in copied_data.families if erased_keys or copied_data.origins else ():
                keys_by_family[family] |= dict.fromkeys(erased_keys, True)
        return dict(keys_by_family)

    def related(self) -> list[str]:
        """Returns the other entities that share a key column with this entity."""
        names = {entity.name for entity in self.lineage.linked}
        for family, copied_keys in self._copied_keys_by_family.items():
            uses = (use for use in self.inventory.model_uses(family) if use.columns in copied_keys)
            names.update(
                use.entity.name for use in uses if not self.lineage.view_key_columns(use.view)
            )
        return sorted(names - {self.subject.entity.name})

    @property
    def crosses_projects(self) -> bool:
        """Whether the erasure affects several projects, or a project other than the caller's."""
        caller_projects = {self.platform.project} & self.inventory.current_projects
        return len({*self.projects, *caller_projects}) > 1

    def check(self, across_projects: bool, hint: str = "Pass across_projects=True.") -> None:
        """Raises Conflict if the erasure spans projects and ``across_projects`` is False.

        The rejection is recorded in the audit log.
        """
        if self.crosses_projects and not across_projects:
            message = f"erasing this {self.subject.entity.name} affects data in {self.named()}"
            error = Conflict(f"{message}. Nothing was erased", hint)
            record_attempt(self.platform, self.subject.entity.name, REFUSED, message)
            mark_recorded(error)
            raise error

    def named(self) -> str:
        """Formats the affected projects for a message, such as ``projects ann, bob``."""
        names = ", ".join(project or _NO_PROJECT for project in self.projects)
        return f"project{'s' * (len(self.projects) > 1)} {names}"

    def data(self) -> ErasurePlan:
        """Builds the erasure plan from the definitions, without reading any rows."""
        lineage, training_sets_dir = self.lineage, self.platform.home.training_sets
        tables = {name: lineage.table(name) for name in lineage.tables}
        plan: ErasurePlan = {
            "entity": self.subject.entity.name,
            "projects": [project for project in self.projects if project],
            "acrossProjects": self.crosses_projects,
            "tables": [name for name, v in tables.items() if lineage.has_column(name, v.erased)],
            "undecided": [n for n, v in tables.items() if lineage.has_column(n, v.undecided)],
            "predictionLogs": self._logs_to_search(),
            "trainingSets": [
                path.name
                for path, _, _ in self._affected_folders
                if path.parent == training_sets_dir
            ],
            "materializeAgain": self.views_with_key_values(),
            "otherViews": self._views_of_other_entities(),
        }
        if derived_tables := lineage.derived_tables():
            plan["derivedTables"] = sorted(derived_tables)
        return plan

    def _views_of_other_entities(self) -> list[str]:
        """Returns the current views where other entities' features may count the erased events."""
        lineage = self.lineage
        views = (each.item for each in chain(*self.inventory.views.values()) if each.is_current)

        def may_count_events(view: FeatureView) -> bool:
            if any(map(lineage.reads_entity, view.source.inputs.values())):
                return True
            table = view.source.table
            other_roles = {*lineage.table(table).erased} - {*lineage.view_key_columns(view)}
            return lineage.has_column(table, [*other_roles]) or any(
                lineage.reads_entity(join.view.source) for join in joined_views(view.source)
            )

        return sorted({view.name for view in views if may_count_events(view)})

    def views_with_key_values(self) -> list[str]:
        """Returns the current views where other entities' cells may contain the key."""
        views = (each.item for each in chain(*self.inventory.views.values()) if each.is_current)
        return sorted(
            {view.name for view in views if feature_values.cell_key_columns(self.lineage, view)}
        )

    def model_key_values(self, *families: str) -> KeyBearingColumns:
        """Returns the model families' feature columns that may contain the key."""
        columns = (feature_values.model_key_features(self.lineage, family) for family in families)
        return {name: is_number for each in columns for name, is_number in each.items()}

    def log_key_values(self, table: str) -> KeyBearingColumns:
        """Returns the feature columns of a prediction log that may contain the key."""
        return self.model_key_values(*self._models_for_log(table))

    def is_unrelated(self, verdict: KeyVerdict) -> bool:
        """Checks whether a location is known to belong to another project or entity."""
        in_other_project = bool(verdict.projects) and verdict.projects.isdisjoint(
            self.consumer_projects
        )
        return not verdict.erased and (in_other_project or bool(verdict.foreign))

    def streams(self) -> Iterator[tuple[Source, KeyVerdict]]:
        """Yields each stream source and its key column classification.

        If an event log is no longer in use, the last source that used it is included.
        """
        sources = [
            version for version in chain(*self.inventory.sources.values()) if version.item.stream
        ]
        current_sources = {
            version.item.name: version.item for version in sources if version.is_current
        }
        active_streams = {source.stream for source in current_sources.values()}
        former_sources = {
            str(s.item.stream): s.item for s in sources if s.item.stream not in active_streams
        }
        log_dir = self.platform.home.log
        for source in (
            *current_sources.values(),
            *(s for n, s in former_sources.items() if (log_dir / n).exists()),
        ):
            yield source, self.lineage.table(source.table)

    def is_in_use(self, source: Source) -> bool:
        """Checks whether a source is still defined and reads the same stream."""
        versions = self.inventory.sources.get(source.name, ())
        return any(each.is_current and each.item.stream == source.stream for each in versions)

    def log(self, table: str) -> KeyVerdict:
        """Classifies a prediction log's key columns. For a single row, use ``prediction``."""
        models = self._models_for_log(table)
        uses = [use for model in models for use in self.inventory.model_uses(model)]
        projects = frozenset[str]().union(*map(self.inventory.model_projects, models))
        return self.lineage.classify_location(table, uses, projects)

    def should_search_log(self, table: str) -> bool:
        """Checks whether a prediction log may belong to a project that uses the entity."""
        projects = self.log(table).projects
        return not projects or not projects.isdisjoint(self.consumer_projects)

    def _logs_to_search(self) -> list[str]:
        tables = self.platform.lake().tables() if self.platform.has_lake else ()
        return [
            name for name in tables if name.startswith(LOG_PREFIX) and self.should_search_log(name)
        ]

    def prediction(self, table: str, family: str, version: int, service: str) -> KeyVerdict:
        """Classifies the key columns in a model version's predictions, using its stored plan."""
        key = (table, family, version)
        if key not in self._predictions:
            inventory, lineage = self.inventory, self.lineage
            projects = inventory.model_projects(family)
            if plans := self._load_plans(family, version):
                uses = [use for plan in plans for use in inventory.plan_uses(plan)]
                projects = projects or inventory.plan_projects(plans[0])
                self._predictions[key] = lineage.classify_plan_output(table, uses, projects)
            else:
                uses = inventory.model_uses(family) or inventory.service_uses(service)
                projects = projects or frozenset(use.project for use in uses)
                self._predictions[key] = lineage.classify_location(table, uses, projects)
        return self._predictions[key]

    def training_sets(self) -> Iterator[tuple[Path, ServicePlan, KeyVerdict]]:
        """Yields each training set's folder, service plan and key column classification."""
        for record_path in sorted(self.platform.home.training_sets.glob(f"[!.]*/{RECORD_FILE}")):
            folder = record_path.parent
            try:
                plan: ServicePlan = from_data(load_training_set(folder).plan)
            except DamagedData as error:
                raise DamagedData(error.what, f"Remove {folder}, then erase again.") from error
            uses, copied_data = (
                self.inventory.plan_uses(plan),
                self.copy_tracer.trace_training_set(folder),
            )
            projects = copied_data.projects or self.inventory.plan_projects(plan)
            verdict = self.lineage.classify_plan_output(
                folder.name, uses, projects, copied_data.answers
            )
            yield folder, plan, verdict

    def runs(self) -> Iterator[tuple[Path, KeyVerdict]]:
        """Yields each training run's folder and key column classification."""
        for folder in sorted(self.platform.home.training.glob("*/")):
            family, projects = self.inventory.run_family_and_projects(folder.name)
            uses, copied_keys = (
                self.inventory.model_uses(family),
                self.copy_tracer.trace_run(folder).answers,
            )
            yield (
                folder,
                self.lineage.classify_location(folder.name, uses, projects, copied=copied_keys),
            )

    def model(self, family: str) -> KeyVerdict:
        """Classifies the key columns in a model family's training data, across all versions."""
        uses, projects = self.inventory.model_uses(family), self.inventory.model_projects(family)
        return self.lineage.classify_location(
            family, uses, projects, copied=self._copied_keys_by_family.get(family)
        )

    def step_outputs(self) -> Iterator[tuple[Path, bool]]:
        """Yields each cached step output's folder and whether it is unrelated to the entity."""
        for folder in sorted(self.platform.home.steps.glob("*")):
            family = read_entry_family(folder)
            yield (
                folder,
                family not in self._copied_keys_by_family and self.is_unrelated(self.model(family)),
            )

    def view(self, view_id: str) -> KeyVerdict:
        """Classifies the key columns of the online view identified by ``name@fingerprint``."""
        versions = self.inventory.view_versions(view_id)
        if not versions:
            return self.lineage.classify_location(view_id, (), frozenset())
        table_verdicts = (self.lineage.table(each.item.source.table) for each in versions)
        return KeyVerdict(
            frozenset(each.project for each in versions),
            erased=tuple(
                keys for each in versions for keys in self.lineage.view_key_columns(each.item)
            ),
            foreign=tuple(columns for table in table_verdicts for columns in table.foreign),
        )

    def reads_entity(self, view_id: str) -> bool:
        """Checks whether a view may include the entity's events. True for unknown views."""
        versions = self.inventory.view_versions(view_id)
        return not versions or any(self.lineage.reads_entity(v.item.source) for v in versions)

    def statistics_include_entity(self, path: Path) -> bool:
        """Checks whether a view statistics or drift file may include the entity's data."""
        if path.suffix != HISTORY_SUFFIX:
            return self.reads_entity(path.stem)
        families = {each.item.spec["family"] for each in self.inventory.monitors.get(path.stem, ())}
        return not families or not all(self.is_unrelated(self.model(each)) for each in families)

    @cached_property
    def _models_by_log(self) -> dict[str, list[str]]:
        """Model names by log table. Names that differ only in punctuation share a table."""
        models = defaultdict[str, list[str]](list)
        for name in self.inventory.models:
            models[table_name(name)].append(name)
        return models

    def _models_for_log(self, log: str) -> list[str]:
        return self._models_by_log.get(log) or self._models_by_log.get(base_table_name(log), [])

    def _load_plans(self, family: str, version: int) -> list[ServicePlan]:
        with suppress(DamagedData), self.platform.gallery() as registry:
            # The log has the user's key even if only the candidates read it.
            return load_version_plans(
                self.platform.artifacts(), registry, (family, version), with_candidates=True
            )
        return []


def compute_scope(
    platform: Platform,
    library: Library,
    subject: Subject,
    include: Collection[str] = (),
    exclude: Collection[str] = (),
) -> ErasureScope:
    """Computes the scope of an erasure without changing anything.

    ``include`` and ``exclude`` name undecided locations to erase from or skip. Raises BadInput for
    any other name.
    """
    inventory = read_inventory(platform)
    current_versions = [
        each for each in inventory.entities.get(subject.entity.name, ()) if each.is_current
    ]
    inventory.add_library(
        library, current_versions[-1].project if current_versions else inventory.only_project or ""
    )
    is_exact = subject.is_exact_as_float
    if add_undeclared_keys(lineage := KeyLineage(inventory, subject.entity, {}, is_exact)):
        lineage = KeyLineage(inventory, subject.entity, {}, is_exact)
    scope = ErasureScope(platform, subject, lineage)
    if not (include or exclude):
        return scope
    if conflicts := sorted({*include} & {*exclude}):
        raise BadInput(
            f"location {conflicts[0]} cannot be both included and excluded",
            "Either include it or exclude it.",
        )
    choices = dict.fromkeys(include, True) | dict.fromkeys(exclude, False)
    undecided_locations = _undecided_locations(scope)
    for name in (name for name in choices if name not in undecided_locations):
        hint = (
            did_you_mean(name, undecided_locations, "undecided locations")
            if undecided_locations
            else "No location needs a decision, so remove --include and --exclude."
        )
        raise BadInput(f"location {name!r} is not listed as undecided", hint)
    return ErasureScope(platform, subject, KeyLineage(inventory, subject.entity, choices, is_exact))


def _undecided_locations(scope: ErasureScope) -> list[str]:
    """Returns the locations that the operator may need to include or exclude."""
    platform = scope.platform
    tables = {*scope.lineage.tables, *platform.tables()}
    # Predictions are decided row by row, so any log may have undecided ones.
    names = [n for n in tables if n.startswith(LOG_PREFIX) or scope.lineage.table(n).undecided]
    names += [folder.name for folder, _, verdict in scope.training_sets() if verdict.undecided]
    names += [folder.name for folder, verdict in scope.runs() if verdict.undecided]
    names += [view for view in online_views(platform) if scope.view(view).undecided]
    return sorted(names)


def online_views(platform: OnlineStores) -> list[str]:
    """Lists the views in the online store, without creating a missing embedded store."""
    if not platform.has_online_store:
        return []
    return list(platform.online().views())


def entity_views(store: OnlineStore) -> list[str]:
    """Lists the views whose cells belong to entities, unlike those of markers and indexes."""
    return [v for v in store.views() if not (v.endswith(RESERVATION_SUFFIX) or is_index(v))]
