"""Names a draft's entities, sources and views, and creates their definitions."""

from __future__ import annotations

import keyword
from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import FeatureService, FeatureView, RequestView, ViewRole
from tondo.features.language.derivation import feature_references, rename_refs
from tondo.features.language.expressions import to_expr
from tondo.features.values.frozen import structural_key
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.feature_names import to_feature_name
from tondo.training.drafting.features.views import SERIES_VIEW, THIS_VIEW, FeatureEntry, View
from tondo.training.drafting.profile.key_names import singular_table_name, strip_key_marker
from tondo.training.drafting.steps.running import unused_name
from tondo.training.drafting.tables import Table
from tondo.training.writing.project_code import Statement
from tondo.training.writing.spellings import python_type
from tondo.training.writing.values import Line

_RESERVED_NAMES = (
    *("f", "datetime", "str", "int", "float", "bool", "list", "dict"),
    *("is_known", "row_period", "forecast_period"),
)


class DraftDefinitions:
    """A draft's definitions. ``sources`` are by table, and ``views`` match the draft's."""

    def __init__(self, draft: Draft, reserved_names: Iterable[str] = ()) -> None:
        self._draft, name = draft, draft.name
        self._used_names = {
            *keyword.kwlist,
            *_RESERVED_NAMES,
            f"this_{name}",
            f"{name}_inputs",
            *reserved_names,
        }
        self._sources = [self._define_source(*each) for each in draft.sources().values()]
        self.sources: dict[str, Source] = {each.value.name: each.value for each in self._sources}
        self._used_names |= set(self.sources)
        self._entities: dict[Hashable, Statement] = {}
        self._views: dict[Hashable, Statement] = {}
        self.views = [self._define_view(view) for view in draft.features.views]
        self._request_views = [*self._define_request_view()]
        members = [*self._service_members(), *(each.value for each in self._request_views)]
        self._service = FeatureService(f"{name}_inputs", members)

    def statements(self, *labels: Statement) -> list[Statement]:
        """Returns everything in the order of ``definitions.py``, with labels before the views."""
        return [
            *self._entities.values(),
            *self._sources,
            *self._draft.features.shared,
            *labels,
            *self._views.values(),
            *self._request_views,
            Statement(self._service, self._service.name),
        ]

    def _reserve_name(self, *candidates: str) -> str:
        """Reserves the first candidate name that is not a keyword or in use."""
        available_names = (
            to_feature_name(candidate)
            for candidate in candidates
            if to_feature_name(candidate) not in self._used_names
        )
        name = next(available_names, "") or unused_name(
            to_feature_name(candidates[-1]), self._used_names
        )
        self._used_names.add(name)
        return name

    def _define_entity(self, view: View) -> Entity:
        keys = tuple(view.join.other_columns)
        types = tuple(python_type(view.table.columns[key].dtype) for key in keys)
        stem = _entity_name(keys, view.table)
        if (keys, types, stem) not in self._entities:
            name = self._reserve_name(stem, f"{stem}_entity")
            self._entities[keys, types, stem] = Statement(Entity(name, keys, types), name)
        entity: Entity = self._entities[keys, types, stem].value
        return entity

    def _define_source(self, table: Table, time: str) -> Statement:
        schema = {name: python_type(dtype) for name, dtype in table.schema().items()}
        source = Source(
            table.name,
            table=f"lake.{table.name}",
            event_time=time,
            schema=schema,
            **table.format.given(),
        )
        lines, origin = _lines(schema), self._draft.outcome.column.origin
        for name in (name for name in schema if (table.name, name) == origin):
            lines[name] = Line(schema[name], "what the model predicts")
        return Statement(source, self._reserve_name(table.name), arguments={"schema": lines})

    def _define_view(self, view: View) -> FeatureView:
        """Defines a feature view, or reuses an identical one."""
        entity, features = self._define_entity(view), _by_name(view.features)
        key = entity.name, view.table.name, structural_key(features)
        if key not in self._views:
            stem = _entity_name(view.join.other_columns, view.table)
            candidates = [f"{stem}_facts"] if not view.is_history else []
            candidates += [f"{stem}_periods"] if view.read_by else []
            name = self._reserve_name(*candidates, f"{stem}_{view.table.name}")
            source = self.sources[view.table.name]
            self._views[key] = Statement(
                FeatureView(name, entity=entity, source=source, features=features),
                name,
                arguments={"features": _lines(features)},
            )
        definition: FeatureView = self._views[key].value
        return definition

    def _define_request_view(self) -> Iterator[Statement]:
        draft, name = self._draft, f"this_{self._draft.name}"
        if features := _by_name([*self._lookups(), *draft.features.request]):
            request = {column.name: python_type(column.dtype) for column in draft.features.inputs}
            arguments = {"request": _lines(request), "features": _lines(features)}
            yield Statement(RequestView(name, request, features), name, arguments=arguments)

    def _lookups(self) -> Iterator[FeatureEntry]:
        """Yields the request's features that read views, with the names of those filled in."""
        for view, definition in zip(self._draft.features.views, self.views, strict=True):
            for name, feature in view.read_by:
                expression = to_expr(feature)
                names = {
                    ref: ref.replace(THIS_VIEW, definition.name).replace(
                        SERIES_VIEW, self.views[0].name
                    )
                    for ref in feature_references(expression)
                }
                yield name, rename_refs(expression, names)

    def _service_members(self) -> Iterator[FeatureView | ViewRole]:
        """Yields the service's views, aliased where key column names differ."""
        use_counts = Counter(each.name for each in self.views)
        for view, definition in zip(self._draft.features.views, self.views, strict=True):
            if view.read_by:
                continue
            role = definition.name
            keys = {key: column for column, key in view.join.pairs if key != column}
            if keys and use_counts[role] > 1:
                kind = view.table.name if view.is_history else "facts"
                role = self._reserve_name(
                    f"{_entity_name(view.join.columns, self._draft.main)}_{kind}"
                )
            yield definition.as_(role, keys) if keys else definition


def _entity_name(keys: Sequence[str], table: Table) -> str:
    """Derives an entity name from its keys, such as ``customer`` from ``customer_id``."""
    return "_".join(
        to_feature_name(strip_key_marker(key) or singular_table_name(table.name)) for key in keys
    )


def _by_name(entries: Iterable[FeatureEntry]) -> dict[str, Any]:
    """Gives features valid names, and numbers any duplicates."""
    features: dict[str, Any] = {}
    for name, feature in entries:
        features[unused_name(to_feature_name(name), features)] = feature
    return features


def _lines(items: Mapping[str, Any]) -> dict[str, Line]:
    return {name: Line(value) for name, value in items.items()}
