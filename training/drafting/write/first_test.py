"""Generates a first test for a drafted project's definitions."""

from __future__ import annotations

import json
from collections.abc import Sequence

import numpy as np

from tondo.features.definitions.views import FeatureView
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Col
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.events.label import EventLabel
from tondo.training.drafting.feature_names import to_feature_name
from tondo.training.drafting.profile.measures import key_codes
from tondo.training.drafting.tables import Table


def render_column_test(draft: Draft, views: Sequence[FeatureView]) -> str:
    """Returns a test for the first history view, or else for the request features."""
    for view, definition in zip(draft.features.views, views, strict=True):
        if view.is_history:
            key = _example_fields(view.table, view.join.other_columns)
            feature, expression = view.features[0]
            earlier = now = ""
            if isinstance(expression, Aggregation) and expression.kind == "last":
                earlier, now = (f", {_literal(view.reads[0].name)}: {n}" for n in (1, 2))
            return _HISTORY_TEST_TEMPLATE.format(
                view=definition.name,
                row=f"{{{key}, {_literal(view.time)}: NOON{now}}}",
                earlier=f"{_literal(view.time)}: NOON.replace(hour=11){earlier}",
                feature=to_feature_name(feature),
            )
    if not (inputs := draft.features.inputs):
        return _EMPTY_TEST_FILE
    row_values = {column.name: column.values.drop_null()[0].as_py() for column in inputs}
    feature, expression = draft.features.request[0]
    check = f'"{feature}" in features'
    if isinstance(expression, Col) and expression.name == inputs[0].name:
        check = f'features["{feature}"] == {row_values[inputs[0].name]!r}'
    lines = "".join(f"        {_literal(n)}: {value!r},\n" for n, value in row_values.items())
    return _REQUEST_TEST_TEMPLATE.format(name=draft.name, fields=lines, check=check)


def render_event_test(label: EventLabel, view: str) -> str:
    """Returns a test for the view of the label's events."""
    index = int(np.argmax(label.is_counted & (key_codes(label.table, label.key) >= 0)))
    values = {
        c.column: label.table.columns[c.column].values[index].as_py()
        for c in label.filters
        if c.column not in label.key
    }
    others = "".join(
        f", {_literal(n)}: {_literal(v) if isinstance(v, str) else v}" for n, v in values.items()
    )
    return _EVENT_TEST_TEMPLATE.format(
        view=view,
        fields=_example_fields(label.table, label.key) + others,
        time=_literal(label.time),
    )


def _example_fields(table: Table, key: Sequence[str]) -> str:
    # The file will be committed, where no erasure reaches a real key.
    return ", ".join(
        f"{_literal(c.name)}: {_literal('someone' if c.dtype == 'str' else 1)}"
        for c in table.select(key)
    )


def _literal(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)


_HISTORY_TEST_TEMPLATE = '''\
"""Tests of features on rows in memory. Run them with pytest."""

from datetime import UTC, datetime

from definitions import {view}

NOON = datetime(2026, 1, 10, 12, tzinfo=UTC)


def test_only_earlier_rows_count() -> None:
    """A row of the same moment is not known yet."""
    row = {row}
    rows = [{{**row, {earlier}}}, row]
    assert {view}.test(rows, at=NOON)["{feature}"] == 1
'''
_REQUEST_TEST_TEMPLATE = '''\
"""Tests of features on rows in memory. Run them with pytest."""

import datetime

from definitions import this_{name}

NOW = datetime.datetime(2026, 1, 10, 12, tzinfo=datetime.UTC)


def test_the_request_becomes_features() -> None:
    """With the values of a row."""
    row = {{
{fields}    }}
    features = this_{name}.test(row, at=NOW)
    assert {check}
'''
_EMPTY_TEST_FILE = '"""Tests of features on rows in memory. Run them with pytest."""\n'

_EVENT_TEST_TEMPLATE = '''\
"""Tests of features on rows in memory. Run them with pytest."""

from datetime import UTC, datetime, timedelta

from definitions import {view}

NOON = datetime(2026, 1, 10, 12, tzinfo=UTC)


def test_only_earlier_events_count() -> None:
    """An event at the time of the prediction is not known yet."""
    event = {{{fields}}}
    rows = [{{**event, {time}: NOON - timedelta(days=age)}} for age in (3, 0)]
    assert {view}.test(rows, at=NOON)["days_since_last"] == 3
'''
