"""Generates a drafted project's definitions.py."""

from __future__ import annotations

import keyword
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from tondo.features.reading.preview import format_python_type
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.features.views import FeatureEntry, View
from tondo.training.drafting.profile.key_names import singular_table_name, strip_key_marker
from tondo.training.drafting.source_text import MAX_LINE_WIDTH, to_feature_name, to_literal
from tondo.training.drafting.steps.running import unused_name
from tondo.training.drafting.tables import DraftColumn, Table
from tondo.training.drafting.write.reading_options import render_format_options

_LABEL_COMMENT = "  # what the model predicts"
_RESERVED_NAMES = (
    *("f", "datetime", "str", "int", "float", "bool", "list", "dict"),
    *("is_known", "row_period", "forecast_period"),
)


class DefinitionsFile:
    """Names a draft's entities, sources and views, and generates their definitions.

    ``source_names`` maps each table to its variable, and ``view_names`` has one for each view.
    """

    def __init__(self, draft: Draft, reserved_names: Iterable[str] = ()) -> None:
        self._draft, name = draft, draft.name
        self._used_names = {
            *keyword.kwlist,
            *_RESERVED_NAMES,
            f"this_{name}",
            f"{name}_inputs",
            *reserved_names,
        }
        self.source_names = {table: self._reserve_name(table) for table in draft.sources()}
        self._used_names |= set(self.source_names)
        self._entities: dict[tuple[str, str], str] = {}
        self._views: dict[str, str] = {}
        self.view_names = [self._define_view(view) for view in draft.features.views]

    def render(self, label: str = "") -> str:
        """Returns the source, with the definition of a ``label`` before the views."""
        name, features = self._draft.name, self._draft.features
        parts = [f'{n} = f.Entity("{n}", {text})' for (text, _), n in self._entities.items()]
        parts += [
            self._define_source(table, time) for table, time in self._draft.sources().values()
        ]
        parts += [*features.shared, *filter(None, [label])]
        parts += [f'{n} = f.FeatureView(\n    "{n}",\n{text})' for text, n in self._views.items()]
        members = [*self._service_members()]
        if request := [*self._lookups(), *features.request]:
            parts.append(_render_request_view(features.inputs, request, name))
            members.append(f"this_{name}")
        parts.append(_render_service(f"{name}_inputs", members))
        imports = (
            "from datetime import datetime\n\n"
            if re.search(r": \S*datetime\b", "\n".join(parts))
            else ""
        )
        title = f'"""Features for predicting {name}."""'
        return "\n\n".join([title, f"{imports}import tondo.features as f", *parts]) + "\n"

    def _lookups(self) -> Iterator[FeatureEntry]:
        """Yields the request's features that read views, with the names of those filled in."""
        for view, name in zip(self._draft.features.views, self.view_names, strict=True):
            for feature, code in view.read_by:
                yield feature, code.format(view=name, series=self.view_names[0])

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

    def define_entity(self, view: View) -> str:
        """Returns the variable of a view's entity."""
        keys = [to_literal(key) for key in view.join.other_columns]
        types = [
            format_python_type(view.table.columns[key].dtype) for key in view.join.other_columns
        ]
        if len(keys) > 1:
            text = f"key=({', '.join(keys)}), type=({', '.join(types)})"
        else:
            text = f"key={keys[0]}" + ("" if types == ["str"] else f", type={types[0]}")
        entity_name = _entity_name(view.join.other_columns, view.table)
        if (text, entity_name) not in self._entities:
            self._entities[text, entity_name] = self._reserve_name(
                entity_name, f"{entity_name}_entity"
            )
        return self._entities[text, entity_name]

    def _define_source(self, table: Table, time: str) -> str:
        lines = [f'"{table.name}"', f'table="lake.{table.name}"']
        lines += [f"event_time={to_literal(time)}"] if time else []
        lines += render_format_options(table)
        label = self._draft.outcome.column.origin
        schema = [
            f"{to_literal(name)}: "
            f"{format_python_type(dtype)},{_LABEL_COMMENT if (table.name, name) == label else ''}"
            for name, dtype in table.schema().items()
        ]
        body = "".join(f"    {line},\n" for line in lines)
        columns = "".join(f"        {line}\n" for line in schema)
        return (
            f"{self.source_names[table.name]} = f.Source(\n{body}    schema={{\n{columns}    }},\n)"
        )

    def _define_view(self, view: View) -> str:
        """Defines a feature view, or reuses an identical view, and returns its name."""

        head = (
            f"    entity={self.define_entity(view)},\n    "
            f"source={self.source_names[view.table.name]},\n"
        )
        text = f"{head}    features={{\n{_format_entries(view.features)}    }},\n"
        if text not in self._views:
            entity_name = _entity_name(view.join.other_columns, view.table)
            candidates = [f"{entity_name}_facts"] if not view.is_history else []
            candidates += [f"{entity_name}_periods"] if view.read_by else []
            self._views[text] = self._reserve_name(*candidates, f"{entity_name}_{view.table.name}")
        return self._views[text]

    def _service_members(self) -> Iterator[str]:
        """Yields the service's views, aliased where key column names differ."""
        use_counts = Counter(self.view_names)
        for view, name in zip(self._draft.features.views, self.view_names, strict=True):
            pairs = [(key, column) for column, key in view.join.pairs if key != column]
            if view.read_by:
                continue
            if not pairs:
                yield name
                continue
            role = name
            if use_counts[name] > 1:
                kind = view.table.name if view.is_history else "facts"
                role = self._reserve_name(
                    f"{_entity_name(view.join.columns, self._draft.main)}_{kind}"
                )
            key = ", ".join(f"{to_literal(key)}: {to_literal(column)}" for key, column in pairs)
            arguments = f'"{role}", key={{{key}}}'
            if len(f"{name}.as_({arguments}),") > MAX_LINE_WIDTH:
                arguments = f"\n            {arguments}\n        "
            yield f"{name}.as_({arguments})"


def _entity_name(keys: Sequence[str], table: Table) -> str:
    """Derives an entity name from its keys, such as ``customer`` from ``customer_id``."""
    return "_".join(
        to_feature_name(strip_key_marker(key) or singular_table_name(table.name)) for key in keys
    )


def _render_service(name: str, members: Sequence[str]) -> str:
    service = f'{name} = f.FeatureService("{name}", [{", ".join(members)}])'
    if len(service) <= MAX_LINE_WIDTH:
        return service
    lines = "".join(f"        {member},\n" for member in members)
    return f'{name} = f.FeatureService(\n    "{name}",\n    [\n{lines}    ],\n)'


def _format_entries(features: Iterable[FeatureEntry]) -> str:
    """Formats features as dict entries, numbering any duplicate names."""
    expressions: dict[str, str] = {}
    for name, expression in features:
        expressions[unused_name(to_feature_name(name), expressions)] = expression
    return "".join(_format_entry(name, expression) for name, expression in expressions.items())


def _render_request_view(
    inputs: Iterable[DraftColumn], features: Iterable[FeatureEntry], name: str
) -> str:
    fields = "".join(
        f"        {to_literal(c.name)}: {format_python_type(c.dtype)},\n" for c in inputs
    )
    request = f"{{\n{fields}    }}" if fields else "{}"
    return (
        f'this_{name} = f.RequestView(\n    "this_{name}",\n    request={request},\n'
        f"    features={{\n{_format_entries(features)}    }},\n)"
    )


def _format_entry(name: str, expression: str) -> str:
    if len(f'"{name}": {expression},') <= MAX_LINE_WIDTH:
        return f'        "{name}": {expression},\n'
    if len(expression) > MAX_LINE_WIDTH - 4:
        expression = expression.replace(") + f.", ")\n            + f.").replace(
            ") - f.", ")\n            - f."
        )
    return f'        "{name}": (\n            {expression}\n        ),\n'
