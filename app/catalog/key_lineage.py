"""Infers from the definitions which columns contain an entity's keys.

A column belongs to the entity that a view, join or service uses it to look up. An unused column
belongs to this entity if its name matches the entity's key in that project and no other entity
there has the same key. A copied column inherits the entity of the original column.

All other columns are undecided, and the operator must include or exclude them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain, product

from tondo.app.catalog.inventory import (
    BatchTable,
    EntityId,
    Inventory,
    KeyColumns,
    OwnedVersion,
    ViewUse,
)
from tondo.app.catalog.row_origins import RowLineage
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.request_events import own_columns
from tondo.features.definitions.sources import DEAD_LETTERS_SUFFIX, Entity, Source
from tondo.features.definitions.views import FeatureView, joined_views
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import declared_table

KeyOwnership = dict[KeyColumns, bool | None]
"""Maps columns to whether they contain the entity's keys, or to None if undecided."""


@dataclass(frozen=True, slots=True)
class KeyVerdict:
    """Classifies a location's key columns as the entity's, another entity's, or undecided.

    ``projects`` lists the location's owners. It is empty if the owner is unknown.
    """

    projects: frozenset[str] = frozenset()
    erased: tuple[KeyColumns, ...] = ()
    undecided: tuple[KeyColumns, ...] = ()
    foreign: tuple[KeyColumns, ...] = ()


class KeyLineage:
    """Determines which columns hold one entity's keys.

    ``choices`` resolves undecided locations by name: True if their keys belong to the entity. If
    ``is_exact_as_float`` is False, float columns cannot distinguish the key from its neighbors.
    ``project`` owns the entity; by default, it is the one that defined its name last.
    """

    def __init__(
        self,
        inventory: Inventory,
        entity: Entity,
        choices: Mapping[str, bool],
        is_exact_as_float: bool = True,
        project: str | None = None,
    ) -> None:
        self._is_exact_as_float = is_exact_as_float
        self.inventory, self._entity, self._choices = inventory, entity, choices
        self.project = inventory.entities[entity.name][-1].project if project is None else project
        """The project that owns the entity."""
        self.sources = defaultdict[str, list[OwnedVersion[Source]]](list)
        """All versions of all sources, by table."""
        self._table_uses = defaultdict[str, list[ViewUse]](list)
        for source in chain(*inventory.sources.values()):
            self.sources[source.item.table].append(source)
            self._table_uses[source.item.table] += inventory.join_uses(source)
        for view in chain(*inventory.views.values()):
            self._table_uses[view.item.source.table].append(inventory.view_use(view))
        self.tables = sorted({*self.sources, *inventory.batches})
        """The names of all source tables and batch prediction tables."""
        service_uses = map(inventory.service_uses, inventory.services)
        uses_by_reader = [*self._table_uses.values(), *service_uses]
        self._uses = [*chain(*uses_by_reader, inventory.model_uses(*inventory.models))]
        self._equivalent_entities = {EntityId(entity.name, self.project): entity.keys}
        self.linked = set[EntityId]()
        """Other entities that share a lookup column with this entity."""
        self._find_linked_entities(uses_by_reader)
        self._key_components = self._find_key_components(uses_by_reader)
        self._table_verdicts: dict[str, KeyVerdict] = {}
        self._key_columns_by_project: dict[str, dict[KeyColumns, bool]] = {}
        self._classify_tables()

    @property
    def entity(self) -> Entity:
        """The definition, whose order of key columns all verdicts have."""
        return self._entity

    @property
    def entity_names(self) -> set[str]:
        """The entity's name, and the other names that it has had."""
        return {each.name for each in self._equivalent_entities}

    def table(self, name: str) -> KeyVerdict:
        """Classifies a table's key columns. Dead-letter tables follow their source table."""
        name = name.removesuffix(DEAD_LETTERS_SUFFIX)
        return self._table_verdicts.get(name) or self.classify_location(name, (), frozenset())

    def has_column(self, table: str, candidates: Iterable[KeyColumns]) -> bool:
        """Checks whether a table contains any candidate key. True if its schema is undeclared."""
        schemas = [each.item.schema for each in self.sources.get(table, ())]
        declared_columns = [set(schema) for schema in schemas if schema is not None]
        if batch := self.inventory.batches.get(table):
            declared_columns.append(set(batch.types))
        return any(
            not declared_columns or any(names.issuperset(columns) for names in declared_columns)
            for columns in candidates
        )

    def has_entity(self, table: str) -> bool:
        """Checks whether a table may contain the entity's rows."""
        return bool(table) and self.has_column(table, self.table(table).erased)

    def copied(self, origins: Iterable[RowLineage]) -> KeyOwnership:
        """Returns whether each column copied from ``origins`` holds the entity's keys."""
        ownership: KeyOwnership = {}
        verdicts = [(origin, self.table(origin.table)) for origin in origins if origin.table]
        # If origins disagree, erased overrides undecided, which overrides foreign.
        for is_key, kind in ((False, "foreign"), (None, "undecided"), (True, "erased")):
            for origin, verdict in verdicts:
                for columns in getattr(verdict, kind):
                    if self.has_column(origin.table, [columns]):
                        ownership |= dict.fromkeys(_copied_column_names(columns, origin), is_key)
        return ownership

    def reads_entity(self, source: Source) -> bool:
        """Checks whether a source or any of its joins or inputs may contain the entity's rows."""
        if any(map(self.reads_entity, source.inputs.values())):
            return True
        return self.has_entity(source.table) or any(
            self.reads_entity(join.view.source) for join in joined_views(source)
        )

    def derived_tables(self) -> dict[str, list[Source]]:
        """Maps each table that was ever derived from the entity's rows to all its inputs."""
        inputs_by_table = {
            table: [source for each in versions for source in upstream_sources(each.item)]
            for table, versions in self.sources.items()
        }
        return {
            table: inputs
            for table, inputs in inputs_by_table.items()
            if inputs and (self.has_entity(table) or any(map(self.reads_entity, inputs)))
        }

    def view_key_columns(self, view: FeatureView) -> tuple[KeyColumns, ...]:
        """Returns the view's key columns that contain this entity's keys."""
        return self._view_verdict(view).erased

    def projects(self) -> set[str]:
        """Returns every project that has ever stored the entity's keys or read its rows."""
        readers = {use.project for use in self._uses if self.reads_entity(use.view.source)}
        tables = map(self.table, {*filter(self.has_entity, self.sources), *self.derived_tables()})
        return {*self._key_columns_by_project, *readers}.union(
            *(verdict.projects for verdict in tables)
        )

    def classify_location(
        self,
        location: str,
        uses: Sequence[ViewUse],
        projects: frozenset[str],
        copied: KeyOwnership | None = None,
    ) -> KeyVerdict:
        """Classifies the key columns in a location owned by ``projects`` and read by ``uses``.

        ``copied`` classifies the columns that the location copied from tables.
        """
        copied_keys = self._with_request_fields(copied or {}, uses)
        ownership = self._classify_columns(uses, projects, {}, copied_keys)
        return self._build_verdict(location, projects, ownership)

    def classify_plan_output(
        self,
        location: str,
        uses: Sequence[ViewUse],
        projects: frozenset[str],
        copied_keys: KeyOwnership | None = None,
    ) -> KeyVerdict:
        """Classifies the key columns in a plan's output, treating all ``uses`` as current."""
        current_uses = [replace(use, is_current=True) for use in uses]
        return self.classify_location(location, current_uses, projects, copied=copied_keys)

    def _with_request_fields(self, copied: KeyOwnership, uses: Sequence[ViewUse]) -> KeyOwnership:
        """Adds the fields of ``including_request()`` whose source columns hold the entity's key."""
        ownership = dict(copied)
        for view in (use.view for use in uses):
            if aggregations := [a for a in view.aggregations.values() if a.includes_request]:
                fields = {*own_columns(*aggregations), *view.source.id_columns}
                fields -= {*view.event_key_columns}  # a role may rename these
                verdict = self._table_verdicts.get(view.source.table, KeyVerdict())
                for columns in filter(fields.issuperset, verdict.erased):
                    ownership.setdefault(columns, True)
        return ownership

    def _classify_columns(
        self,
        uses: Sequence[ViewUse],
        projects: frozenset[str],
        types: Mapping[str, DType],
        copied_keys: KeyOwnership,
    ) -> KeyOwnership:
        projects = self._default_projects(projects)
        names = (
            self._key_columns_by_project.get(project, {})
            for project in projects or self._key_columns_by_project
        )
        lookup_columns = list(chain(*map(self._lookup_columns, uses)))
        candidates = dict.fromkeys(chain(lookup_columns, *names))
        ownership = {
            candidate: self._holds_entity_keys(candidate, uses, projects, types)
            for candidate in candidates
        }
        for columns, is_key in copied_keys.items():
            is_settled = columns in lookup_columns if is_key is False else ownership.get(columns)
            if is_key or not is_settled:
                ownership[columns] = is_key
        for columns in (candidate for candidate in ownership if ownership[candidate]):
            if any(self._may_match_other_keys(types.get(name, "")) for name in columns):
                ownership[columns] = None
        return ownership

    def _default_projects(self, projects: frozenset[str]) -> frozenset[str]:
        use_default = not projects and self.inventory.only_project is not None
        return frozenset({self.project}) if use_default else projects

    def _build_verdict(
        self, location: str, projects: frozenset[str], ownership: KeyOwnership
    ) -> KeyVerdict:
        choice = self._choices.get(location)
        ownership = {
            key_columns: choice if is_key is None else is_key
            for key_columns, is_key in ownership.items()
        }
        return KeyVerdict(
            self._default_projects(projects),
            erased=tuple(
                sorted(key_columns for key_columns, is_key in ownership.items() if is_key)
            ),
            undecided=tuple(
                sorted(key_columns for key_columns, is_key in ownership.items() if is_key is None)
            ),
            foreign=tuple(
                sorted(key_columns for key_columns, is_key in ownership.items() if is_key is False)
            ),
        )

    def _may_match_other_keys(self, dtype: DType) -> bool:
        """Checks whether a value of this type can match several entities' keys.

        This applies to collections, and to floats that cannot represent the key exactly.
        """
        return "<" in dtype or (dtype == "float" and not self._is_exact_as_float)

    def _find_linked_entities(self, uses_by_reader: Sequence[Sequence[ViewUse]]) -> None:
        """Finds the entities that share a lookup column with this entity, and detects aliases.

        Such an entity is an alias if it is in the same project and either was deleted (implying a
        rename) or has a different key name (implying a deliberate role mapping).
        """
        count = 0
        while count != len(self._equivalent_entities):
            count = len(self._equivalent_entities)
            for uses in uses_by_reader:
                all_keys = {self._declared_keys(use) for use in uses}
                current_keys = {self._declared_keys(use) for use in uses if use.is_current}
                for use in (use for use in uses if use.entity not in self._equivalent_entities):
                    is_deleted = self.inventory.is_deleted(use.entity)
                    # Ignore old view versions, which may have used the wrong entity by mistake.
                    if use.columns not in (
                        all_keys if is_deleted else current_keys if use.is_current else ()
                    ):
                        continue
                    keys = use.view.entity.keys
                    is_same_entity = is_deleted or set(keys) != set(self._entity.keys)
                    if is_same_entity and use.entity.project == self.project:
                        self._equivalent_entities[use.entity] = keys
                    else:
                        self.linked.add(use.entity)

    def _find_key_components(
        self, uses_by_reader: Sequence[Sequence[ViewUse]]
    ) -> dict[KeyColumns, set[EntityId]]:
        """Maps the components of a composite key to the entities they identify."""
        parts: dict[KeyColumns, set[EntityId]] = {}
        for uses in uses_by_reader:
            lookups = {(use.columns, use.entity) for use in uses}
            for columns in set(filter(None, map(self._declared_keys, uses))):
                for part, entity in lookups:
                    if set() < set(part) < set(columns):
                        parts.setdefault(part, set()).add(entity)
        return parts

    def _classify_tables(self) -> None:
        """Classifies all tables, propagating key ownership through views until it converges."""
        for _ in range(len(self.tables) + 2):
            names: dict[str, dict[KeyColumns, bool]] = {self.project: {self._entity.keys: True}}
            for use in self._uses:
                for columns in self._lookup_columns(use):
                    project_keys = names.setdefault(use.project, {})
                    is_certain = use.is_current or use.project == self.project
                    project_keys[columns] = project_keys.get(columns, False) or is_certain
            previous_state, self._key_columns_by_project = (
                (self._key_columns_by_project, self._table_verdicts),
                names,
            )
            self._table_verdicts = {
                table: self._compute_table_verdict(table) for table in self.tables
            }
            if previous_state == (self._key_columns_by_project, self._table_verdicts):
                return

    def _compute_table_verdict(self, table: str) -> KeyVerdict:
        sources = self.sources.get(table, [])
        types = {
            name: dtype for each in sources for name, dtype in (each.item.schema or {}).items()
        }
        projects = frozenset(each.project for each in sources)
        batch = self.inventory.batches.get(table)
        if batch is None:
            ownership = self._classify_columns(
                self._table_uses[declared_table(table)], projects, types, {}
            )
            return self._build_verdict(table, projects, ownership)
        ownership = self._classify_batch(batch)
        if sources:  # the table may have other rows too
            possible_keys = [each for each, is_key in ownership.items() if is_key is not False]
            source_ownership = self._classify_columns(
                self._table_uses[declared_table(table)], projects, types, {}
            )
            ownership = source_ownership | {
                each: None for each in possible_keys if not source_ownership.get(each)
            }
        return self._build_verdict(table, projects | self._batch_projects(batch), ownership)

    def _classify_batch(self, batch: BatchTable) -> KeyOwnership:
        """Classifies a batch table's key columns, as undecided if its input tables disagree."""
        origin_ownerships = []
        for origin in batch.origins:
            uses = self.inventory.model_uses(origin.family)
            projects = self._batch_projects(batch) if origin.family else frozenset[str]()
            copied_keys = self.copied(
                [replace(origin, columns={name: name for name in batch.types})]
            )
            copied_keys = self._with_request_fields(copied_keys, uses)
            origin_ownerships.append(
                self._classify_columns(uses, projects, batch.types, copied_keys)
            )
        available_keys = (
            key_columns
            for key_columns in chain(*origin_ownerships)
            if batch.types.keys() >= set(key_columns)
        )
        column_votes = {
            key_columns: {ownership.get(key_columns, False) for ownership in origin_ownerships}
            for key_columns in available_keys
        }
        return {
            key_columns: votes.pop() if len(votes) == 1 else None
            for key_columns, votes in column_votes.items()
        }

    def _batch_projects(self, batch: BatchTable) -> frozenset[str]:
        return frozenset({self.inventory.current_project_name(batch.project)} - {""})

    def _declared_keys(self, use: ViewUse) -> KeyColumns | None:
        """Returns the key columns if ``use`` reads any version of this entity, otherwise None."""
        entity_keys, keys = self._equivalent_entities.get(use.entity), use.view.entity.keys
        if entity_keys is None:
            return None
        if set(entity_keys) <= set(keys):
            return _map_keys(entity_keys, use)
        return use.columns if len(keys) == len(entity_keys) else None  # the key was renamed

    def _lookup_columns(self, use: ViewUse) -> list[KeyColumns]:
        """Returns the columns that supply the entity's key, possibly within a composite key."""
        if (declared_keys := self._declared_keys(use)) is not None:
            return [declared_keys]
        return [_map_source_columns(keys, use) for keys in self._view_verdict(use.view).erased]

    def _holds_entity_keys(
        self,
        columns: KeyColumns,
        uses: Sequence[ViewUse],
        projects: frozenset[str],
        types: Mapping[str, DType],
    ) -> bool | None:
        """Checks whether columns contain the entity's keys. Returns None if ambiguous."""
        entity_uses = [use for use in uses if columns in self._lookup_columns(use)]
        other_uses = [use for use in uses if self._uses_other_entity(use, columns)]
        if entity_uses:
            was_reassigned = _any_current(other_uses) and not _any_current(entity_uses)
            return None if was_reassigned else True
        if other_uses:
            return (
                None
                if any(self._may_be_alias(use.entity, columns) for use in other_uses)
                else False
            )
        if not projects or not all(
            self._key_columns_by_project.get(p, {}).get(columns) for p in projects
        ):
            return None
        component_uses = (use for use in uses if set(use.columns) < set(columns))
        if any(use.entity in self._key_components.get(use.columns, ()) for use in component_uses):
            return True
        other_types = {entity.types for entity in self._entities_keyed_by(columns, projects)}
        column_types = tuple(types.get(name) for name in columns)
        if (
            other_types
            and None not in column_types
            and (column_types in other_types) != (column_types == self._entity.types)
        ):
            return column_types not in other_types
        return None if other_types else True

    def _uses_other_entity(self, use: ViewUse, columns: KeyColumns) -> bool:
        """Checks whether ``use`` looks up a different entity by these columns."""
        if use.entity in self._equivalent_entities:
            return False
        other_entity_keys = (
            _map_source_columns(keys, use) for keys in self._view_verdict(use.view).foreign
        )
        return (
            self._claims_columns(use.entity, use.columns, columns) or columns in other_entity_keys
        )

    def _claims_columns(self, entity: EntityId, keys: KeyColumns, columns: KeyColumns) -> bool:
        """Checks whether ``columns`` belong to another entity with the given ``keys``.

        An entity that is only a component of this entity's composite key does not count.
        """
        if not keys or not set(keys) < set(columns):
            return set(keys) == set(columns)
        return entity.project != self.project or entity not in self._key_components.get(
            keys, {entity}
        )

    def _may_be_alias(self, entity: EntityId, columns: KeyColumns) -> bool:
        """Checks whether another entity in the same project may be an alias of this entity."""
        return entity.project == self.project and (
            entity in self.linked
            or self.inventory.is_deleted(entity)
            or columns != self._entity.keys
        )

    def _entities_keyed_by(
        self, columns: KeyColumns, projects: Collection[str]
    ) -> Iterator[Entity]:
        """Yields the other entities in ``projects`` that use ``columns`` as their key."""
        for version in chain(*self.inventory.entities.values()):
            entity = EntityId(version.item.name, version.project)
            is_other_entity = (
                version.project in projects and entity not in self._equivalent_entities
            )
            if is_other_entity and self._claims_columns(entity, version.item.keys, columns):
                yield version.item
        for use in self._uses:
            is_other_entity = (
                use.project in projects and use.entity not in self._equivalent_entities
            )
            if is_other_entity and self._claims_columns(use.entity, use.columns, columns):
                yield use.view.entity

    def _view_verdict(self, view: FeatureView) -> KeyVerdict:
        """Returns the classification of a view's key columns in its source table."""
        verdict, keys = (
            self._table_verdicts.get(view.source.table, KeyVerdict()),
            set(view.event_key_columns),
        )
        return KeyVerdict(
            erased=tuple(columns for columns in verdict.erased if keys.issuperset(columns)),
            foreign=tuple(columns for columns in verdict.foreign if keys.issuperset(columns)),
        )


def _map_keys(keys: KeyColumns, use: ViewUse) -> KeyColumns:
    """Maps an entity's key names to the columns that ``use`` reads them from."""
    columns = dict(zip(use.view.entity.keys, use.columns, strict=True))
    return tuple(columns[key] for key in keys)


def _map_source_columns(source_columns: KeyColumns, use: ViewUse) -> KeyColumns:
    """Maps a view's key columns in its source to the columns that ``use`` reads them from."""
    columns = dict(zip(use.view.event_key_columns, use.columns, strict=True))
    return tuple(columns[name] for name in source_columns)


def _copied_column_names(columns: KeyColumns, origin: RowLineage) -> Iterator[KeyColumns]:
    """Yields the column names under which a source table's ``columns`` were copied."""
    column_pairs = origin.columns.items()
    return product(
        *([name for name, source in column_pairs if source == column] for column in columns)
    )


def _any_current(uses: Iterable[ViewUse]) -> bool:
    return any(use.is_current for use in uses)
