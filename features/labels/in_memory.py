"""Computes one label from in-memory events with the production code, without a lake."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pyarrow as pa

from tondo.features.batch.join import join_in_memory, spine_column
from tondo.features.batch.view_test import read_test_inputs
from tondo.features.definitions.labels import Label, label_source, windowed_aggregations
from tondo.features.definitions.sources import Entity
from tondo.features.definitions.views import FeatureView
from tondo.features.errors import BadInput
from tondo.features.findings.reporting import report_findings
from tondo.features.frames.frame import read_frame, read_row
from tondo.features.labels.coverage import Coverage
from tondo.features.labels.engine import outcome_column_types
from tondo.features.labels.mistakes import label_warnings
from tondo.features.labels.plan import WINDOW_END, Outcome, WindowValues, checks_ties, label_plan
from tondo.features.labels.report import LabelReport
from tondo.features.labels.windows import RowWindows
from tondo.features.reading.type_inference import to_logical_type
from tondo.features.system.boundary import boundary
from tondo.features.values.dtypes import to_arrow

_TIME = "__time"
_ALL_TIME = Coverage(start=None, until=2**62, snapshots={})


@boundary
def test_label(label: Label, rows: Any, at: Any, key: Any, request: Any, times: str | None) -> Any:
    """Computes one row's label; see ``Label.test``. Raises BadInput for unsuitable rows."""
    if label.source.schema is None:
        rows = read_frame(rows)
        types = {each.name: to_logical_type(each.stored.type)[0] for each in rows.columns}
        key_types = [types.get(name) or "str" for name in label.keys.values()]
    else:
        key_types = [*label.key_types.values()]
    view = FeatureView(
        "label",
        entity=Entity("label", key=[*label.keys], type=key_types),
        source=label_source(label),
        features=windowed_aggregations(label),
        key=label.keys,
    )
    view, events, keys, time = read_test_inputs(view, rows, at, key, times)
    label = replace(label, source=label.source.with_schema(view.source.columns))
    row = pa.table(
        {**_request_columns(label, request), **keys, _TIME: pa.array([time], to_arrow("time"))}
    )
    windows = RowWindows(label, row, _TIME, _ALL_TIME)
    lengths, row_types = windows.lengths.tolist(), outcome_column_types(label, row)
    plan, sources = label_plan(label, lengths), {label.source.name: events}
    table = join_in_memory(plan, sources, windows.queries(), WINDOW_END)
    joined = WindowValues(table, windows.lengths, lengths)
    columns = {name: spine_column(row, name, dtype) for name, dtype in row_types.items()}
    values, is_error = Outcome(label, row_types).compute(joined, columns, windows.times)
    report = LabelReport(label, _ALL_TIME, errors=int((is_error & windows.is_mature).sum()))
    windows.count(report)
    report.tied = joined.column("has_tie").true_count if checks_ties(label) else 0
    report.check_ties()
    report_findings([*label_warnings(label), *report.warnings()])
    return values[0].as_py(maps_as_pydicts="strict")


def _request_columns(label: Label, request: Any) -> dict[str, pa.Array]:
    names = [name for name in label.row_columns if name not in label.keys]
    row = {} if request is None else read_row("request", request, {*names})
    if missing := [name for name in names if name not in row]:
        fields = ", ".join(f"{name!r}: …" for name in names)
        raise BadInput(f"the label reads the row's {missing[0]!r}", f"Pass request={{{fields}}}.")
    return {name: pa.array([row[name]]) for name in names}
