"""Generates a drafted project's definitions.py."""

from __future__ import annotations

import keyword
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from tondo.app.starter.service.draft.calendar_features import (
    calendar_features,
    duplicates_calendar_feature,
)
from tondo.app.starter.service.draft.choices import DraftChoices
from tondo.app.starter.service.draft.clock_changes import DST_MARGIN, follows_daylight_saving
from tondo.app.starter.service.draft.key_names import singular_table_name, strip_key_marker
from tondo.app.starter.service.draft.measures import is_unique
from tondo.app.starter.service.draft.preparing import unused_name
from tondo.app.starter.service.draft.reading_options import render_format_options
from tondo.app.starter.service.draft.source_text import (
    MAX_LINE_WIDTH,
    render_column,
    render_duration,
    to_feature_name,
    to_literal,
)
from tondo.app.starter.service.draft.tables import Table
from tondo.app.starter.service.draft.views import HistoryView, LookupView
from tondo.features.durations import DAY, HOUR, duration
from tondo.features.reading.preview import format_python_type
from tondo.features.values.windows import default_hop

_LABEL_COMMENT = "  # what the model predicts"
_MARGIN_SUFFIX = " + DST_MARGIN"
_MARGIN_DEFINITION = f"""\
# When the clocks change, a day has 23 or 25 hours. With this margin and hourly hops, lags and
# windows cover the same number of dates all year.
DST_MARGIN = f.hours({DST_MARGIN // HOUR})"""
_RESERVED_NAMES = ("f", "datetime", "str", "int", "float", "bool", "list", "dict")
FeatureEntry = tuple[str, str]
"""The name of a feature, and its expression as Python source."""


class DefinitionsFile:
    """Generates the feature definitions for predicting the column ``name``.

    ``text`` is the Python source, and ``view_names`` has a name for each of ``choices.views``.
    ``source_names`` maps each table to the variable of its source.
    """

    def __init__(
        self, choices: DraftChoices, name: str, reserved_names: Iterable[str] = ()
    ) -> None:
        self._choices = choices
        self._used_names = {*keyword.kwlist, *_RESERVED_NAMES, f"this_{name}", f"{name}_inputs"}
        self._used_names.update(reserved_names)
        self.source_names = {table: self._reserve_name(table) for table in choices.sources()}
        self._used_names |= set(self.source_names)
        self._entities: dict[tuple[str, str], str] = {}
        self._views: dict[str, str] = {}
        self._needs_margin = choices.ahead % DAY == 0 and follows_daylight_saving(
            choices.main, choices.time
        )
        self.view_names = [self._define_view(view) for view in choices.views]
        parts = [f'{n} = f.Entity("{n}", {text})' for (text, _), n in self._entities.items()]
        parts += [self._define_source(table, time) for table, time in choices.sources().values()]
        parts += self._shared_expressions()
        parts += [f'{n} = f.FeatureView(\n    "{n}",\n{text})' for text, n in self._views.items()]
        members = [*self._service_members()]
        if request := _render_request_view(choices, name, self._calendar_features()):
            parts.append(request)
            members.append(f"this_{name}")
        lag = render_duration(choices.ahead) if choices.ahead else ""
        lag += _MARGIN_SUFFIX if lag and self._needs_margin else ""
        parts.append(_render_service(f"{name}_inputs", members, lag))
        if any(_MARGIN_SUFFIX in part for part in parts):
            parts.insert(0, _MARGIN_DEFINITION)
        imports = "from datetime import datetime\n\n" if "datetime" in "\n".join(parts) else ""
        title = f'"""What is known when {name} is predicted."""'
        self.text = "\n\n".join([title, f"{imports}import tondo.features as f", *parts]) + "\n"

    def _shared_expressions(self) -> Iterator[str]:
        """Yields the code between the sources and the views."""
        yield from ()

    def _label_column(self, table: str) -> str:
        return self._choices.outcome.column.name if table == self._choices.main.name else ""

    def _calendar_features(self) -> dict[str, str]:
        choices = self._choices
        return calendar_features(choices.main, choices.time) if choices.time else {}

    def _view_features(self, view: HistoryView | LookupView, margin: str) -> Iterator[FeatureEntry]:
        if isinstance(view, LookupView):
            return _facts(view)
        if view.table.name == self._choices.main.name:
            return _main_history_features(view, margin, is_forecast=bool(self._choices.ahead))
        return _linked_history_features(
            view, margin, is_predicted_once=is_unique(self._choices.main, view.columns)
        )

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

    def _define_entity(self, view: HistoryView | LookupView) -> str:
        keys = [to_literal(key) for key in view.keys]
        types = [format_python_type(view.table.columns[key].dtype) for key in view.keys]
        if len(keys) > 1:
            text = f"key=({', '.join(keys)}), type=({', '.join(types)})"
        else:
            text = f"key={keys[0]}" + ("" if types == ["str"] else f", type={types[0]}")
        entity_name = _entity_name(view.keys, view.table)
        if (text, entity_name) not in self._entities:
            self._entities[text, entity_name] = self._reserve_name(
                entity_name, f"{entity_name}_entity"
            )
        return self._entities[text, entity_name]

    def _define_source(self, table: Table, time: str) -> str:
        lines = [f'"{table.name}"', f'table="lake.{table.name}"']
        lines += [f"event_time={to_literal(time)}"] if time else []
        lines += render_format_options(table)
        label = self._label_column(table.name)
        schema = [
            f"{to_literal(name)}: "
            f"{format_python_type(dtype)},{_LABEL_COMMENT if name == label else ''}"
            for name, dtype in table.schema().items()
        ]
        body = "".join(f"    {line},\n" for line in lines)
        columns = "".join(f"        {line}\n" for line in schema)
        return (
            f"{self.source_names[table.name]} = f.Source(\n{body}    schema={{\n{columns}    }},\n)"
        )

    def _define_view(self, view: HistoryView | LookupView) -> str:
        """Defines a feature view, or reuses an identical view, and returns its name."""
        has_daily_windows = (
            self._needs_margin
            and isinstance(view, HistoryView)
            and max(view.windows, default=0) >= DAY
            and follows_daylight_saving(view.table, view.time)
        )
        # The margin of a lag already moves both ends of a window.
        margin = _MARGIN_SUFFIX if has_daily_windows and not self._choices.ahead else ""
        features = self._view_features(view, margin)
        head = (
            f"    entity={self._define_entity(view)},\n    "
            f"source={self.source_names[view.table.name]},\n"
        )
        if has_daily_windows and isinstance(view, HistoryView):
            head += f"    hop={render_duration(min(HOUR, default_hop(min(view.windows))))},\n"
        text = f"{head}    features={{\n{_format_entries(features)}    }},\n"
        if text not in self._views:
            entity_name = _entity_name(view.keys, view.table)
            candidates = [f"{entity_name}_facts"] if isinstance(view, LookupView) else []
            self._views[text] = self._reserve_name(*candidates, f"{entity_name}_{view.table.name}")
        return self._views[text]

    def _service_members(self) -> Iterator[str]:
        """Yields the service's views, aliased where key column names differ."""
        use_counts = Counter(self.view_names)
        for view, name in zip(self._choices.views, self.view_names, strict=True):
            pairs = [(k, c) for k, c in zip(view.keys, view.columns, strict=True) if k != c]
            if not pairs:
                yield name
                continue
            role = name
            if use_counts[name] > 1:
                kind = "facts" if isinstance(view, LookupView) else view.table.name
                role = self._reserve_name(
                    f"{_entity_name(view.columns, self._choices.main)}_{kind}"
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


def count_feature_name(history: HistoryView) -> str:
    """Returns the name of a history's event count feature."""
    return f"count{_render_period(history)[0]}"


def _render_period(history: HistoryView, margin: str = "") -> tuple[str, str]:
    """Returns the feature name suffix and the ``.over()`` call for a history's window."""
    return _window_parts(history.windows[0], margin) if history.windows else ("", "")


def _window_parts(window: int, margin: str) -> tuple[str, str]:
    return f"_{duration(window).replace(' ', '')}", f".over({render_duration(window)}{margin})"


def _main_history_features(
    history: HistoryView, margin: str, *, is_forecast: bool
) -> Iterator[FeatureEntry]:
    suffix, over_call = _render_period(history, margin)
    yield count_feature_name(history), f"f.count(){over_call}"
    for name in history.numbers:
        yield f"{name}_mean{suffix}", f"f.mean({render_column(name)}){over_call}"
        if is_forecast:
            yield f"{name}_last", f"f.last({render_column(name)})"
    for name, values in history.categories.items():
        for value in values:
            condition = f"{render_column(name)} == {to_literal(value)}"
            yield f"{name}_{value}_share{suffix}", f"f.mean({condition}){over_call}"
        yield f"{name}_last", f"f.last({render_column(name)})"


def _linked_history_features(
    history: HistoryView, margin: str, *, is_predicted_once: bool
) -> Iterator[FeatureEntry]:
    """Yields the features that aggregate a linked table's events.

    A windowed history includes an all-time count only if each entity is predicted once. Otherwise,
    the count would mostly reflect how late a row occurs in the data.
    """
    for suffix, over_call in (_window_parts(window, margin) for window in history.windows):
        yield f"count{suffix}", f"f.count(){over_call}"
    if is_predicted_once or not history.windows:
        yield "count", "f.count()"
    suffix, over_call = _render_period(history, margin)
    if over_call:
        yield from _days_since_features(history.time, f"last_{history.time}")
    for name in history.numbers:
        if over_call:
            yield f"{name}_mean{suffix}", f"f.mean({render_column(name)}){over_call}"
        yield f"{name}_mean", f"f.mean({render_column(name)})"
        if history.table.columns[name].dtype != "bool":
            yield f"{name}_sum{suffix}", f"f.sum({render_column(name)}){over_call}"
        yield f"{name}_last", f"f.last({render_column(name)})"
    for name, values in history.categories.items():
        for value in values:
            condition = f"{render_column(name)} == {to_literal(value)}"
            yield f"{name}_{value}_count{suffix}", f"f.count().where({condition}){over_call}"
            yield f"{name}_{value}_share", f"f.mean({condition})"
        yield f"{name}_last", f"f.last({render_column(name)})"


def _facts(facts: LookupView) -> Iterator[FeatureEntry]:
    if not facts.features:
        yield "is_listed", f"f.last({render_column(facts.keys[0])}.is_not_null())"
    has_versions = bool(facts.time) and not is_unique(facts.table, facts.keys)
    for name in facts.features:
        column = facts.table.columns[name]
        feature, value = name, _render_value(name, facts.categories)
        if column.dtype.startswith("list"):
            feature, value = f"{name}_length", f"{render_column(name)}.length()"
        if has_versions and column.values.null_count:
            yield from _current_value_features(feature, value)
        else:
            yield feature, f"f.last({value})"
        if column.dtype == "time":
            yield _age_feature(name)


def _current_value_features(name: str, value: str) -> Iterator[FeatureEntry]:
    """Yields features for a column's current value, even if it is null.

    ``last`` alone would skip a null and return the value from an expired version.
    """
    latest_name, is_set_name = (
        to_feature_name(f"{name}_last_set"),
        to_feature_name(f"{name}_is_set"),
    )
    yield latest_name, f"f.last({value})"
    yield is_set_name, f"f.last({value}.is_not_null())"
    yield name, f'f.when(f.ref("{is_set_name}")).then(f.ref("{latest_name}")).otherwise(None)'


def _days_since_features(time: str, name: str) -> Iterator[FeatureEntry]:
    yield name, f"f.last({render_column(time)})"
    yield _age_feature(name)


def _age_feature(name: str) -> FeatureEntry:
    return f"days_since_{name}", f'(f.query_time() - f.ref("{to_feature_name(name)}")) / f.days(1)'


def _render_request_view(choices: DraftChoices, name: str, calendar: dict[str, str]) -> str:
    """Generates the code for the request view, with input and calendar features."""
    features = [*request_features(choices)]
    input_names = {feature for feature, _ in features}
    for part, text in calendar.items():
        if part not in input_names:
            features.append((part, text))
        elif not duplicates_calendar_feature(choices.main, choices.time, part):
            features.append((f"{part}_of_request", text))
    if not features:
        return ""
    types = {n: format_python_type(choices.main.columns[n].dtype) for n in choices.inputs}
    fields = "".join(f"        {to_literal(n)}: {t},\n" for n, t in types.items())
    request = f"{{\n{fields}    }}" if fields else "{}"
    return (
        f'this_{name} = f.RequestView(\n    "this_{name}",\n    request={request},\n'
        f"    features={{\n{_format_entries(features)}    }},\n)"
    )


def request_features(choices: DraftChoices) -> Iterator[FeatureEntry]:
    """Yields a feature for each input column."""
    for name in choices.inputs:
        column = choices.main.columns[name]
        if column.dtype == "time":
            yield (
                f"days_since_{to_feature_name(name)}",
                f"(f.query_time() - {render_column(name)}) / f.days(1)",
            )
        elif column.dtype.startswith("list"):
            yield f"{to_feature_name(name)}_length", f"{render_column(name)}.length()"
        else:
            yield to_feature_name(name), _render_value(name, choices.categories)


def _render_service(name: str, members: Sequence[str], lag: str) -> str:
    lag = f", lag={lag}" if lag else ""
    service = f'{name} = f.FeatureService("{name}", [{", ".join(members)}]{lag})'
    if len(service) <= MAX_LINE_WIDTH:
        return service
    lines = "".join(f"        {member},\n" for member in members)
    lag_line = f"    {lag[2:]},\n" if lag else ""
    return f'{name} = f.FeatureService(\n    "{name}",\n    [\n{lines}    ],\n{lag_line})'


def _render_value(name: str, categories: Sequence[str]) -> str:
    """Returns a column's expression, casting numeric ids to strings to make them categorical."""
    return f"{render_column(name)}.cast(str)" if name in categories else render_column(name)


def _format_entries(features: Iterable[FeatureEntry]) -> str:
    """Formats features as dict entries, numbering any duplicate names."""
    expressions: dict[str, str] = {}
    for name, expression in features:
        expressions[unused_name(to_feature_name(name), expressions)] = expression
    return "".join(_format_entry(name, expression) for name, expression in expressions.items())


def _format_entry(name: str, expression: str) -> str:
    if len(f'"{name}": {expression},') <= MAX_LINE_WIDTH:
        return f'        "{name}": {expression},\n'
    return f'        "{name}": (\n            {expression}\n        ),\n'
