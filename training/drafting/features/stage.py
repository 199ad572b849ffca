"""Chooses what requests supply, and generates the views of histories and linked tables."""

from __future__ import annotations

from dataclasses import replace

import tondo.features as f
from tondo.features.findings import Finding
from tondo.training.drafting.features.calendar import calendar_features, request_features
from tondo.training.drafting.features.forecast import (
    forecast_views,
    offset_feature,
    shared_values,
)
from tondo.training.drafting.features.horizons import horizon_findings, plan_horizon
from tondo.training.drafting.features.linked import history_view, lookup_view
from tondo.training.drafting.features.own_history import (
    choose_history_keys,
    own_history_view,
)
from tondo.training.drafting.features.views import NOW, Features
from tondo.training.drafting.link.links import Links
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.prepare.time_parts import is_calendar_part
from tondo.training.drafting.profile.ids import is_category
from tondo.training.drafting.profile.key_names import is_person_name
from tondo.training.drafting.profile.measures import correlation, is_numeric
from tondo.training.drafting.screen.results import Screened
from tondo.training.drafting.split.delays import horizon_from_name
from tondo.training.drafting.split.stage import Split
from tondo.training.drafting.tables import DraftColumn
from tondo.training.drafting.target.main_table import MainTable
from tondo.training.writing.project_code import Statement

_MAX_INPUT_ID_CARDINALITY = 100


def choose_features(
    main: MainTable, screened: Screened, split: Split, links: Links, options: InitOptions
) -> Features:
    """Returns the features for predicting a label column."""
    table, label = main.table, main.outcome.column
    columns = [replace(c, is_key=True) if c.name in main.ids else c for c in screened.columns]
    quantities = [
        column
        for column in columns
        if is_numeric(column) and not column.is_key and column.name not in table.time_parts
        if column.is_kept or not is_calendar_part(column.name)
    ]
    views = [
        *(history_view(each, main) for each in screened.histories),
        *map(lookup_view, screened.lookups),
    ]
    findings: list[Finding] = []
    horizon, keys, offset, shared = None, [], "", list[Statement]()
    reads_labels = split.delay is not None and options.uses_earlier_labels
    if main.series:
        horizon = plan_horizon(main, options.ahead, options.shortest)
        findings += horizon_findings(horizon, table.columns[main.time], options.ahead)
        reads_labels = horizon_from_name(table, main.time, label.name) <= options.ahead
        # Planned columns come first, since they are inputs too and their past puts them in scale.
        quantities.sort(
            key=lambda column: (not column.is_kept, -abs(correlation(column.floats, label.floats)))
        )
        offset = offset_feature(main, horizon) if reads_labels else ""
        findings += [
            Finding(
                "inferred",
                f"Rows of {view.table.name} count only until the forecast is made",
                f"To use planned values, add them to {table.name}, and pass them to --keep.",
            )
            for view in views
            if view.time
        ]
        views[:0] = forecast_views(main, horizon, quantities, offset, reads_labels=reads_labels)
        keys, shared = [main.series], shared_values(main, horizon)
        inputs = [
            c
            for c in columns
            if (c.is_kept and not c.is_key)
            or (c.name in main.series and is_category(c) and c.distinct_count > 1)
        ]
    else:
        if main.time:
            named_key = links.whole_key(table.name, options.key)
            keys = choose_history_keys(main, columns, named_key, reads_labels=reads_labels)
        quantities.sort(key=lambda column: -screened.scores.get(column.name, 0))
        views[:0] = [
            own_history_view(main, key, quantities, split.delay if reads_labels else None)
            for key in keys
        ]
        inputs = [
            column
            for column in columns
            if not column.is_key or _is_input_id(column, main, split, screened)
        ]
    now = f.forecast_time() if horizon else NOW
    calendar = calendar_features(table, main.time, now) if main.time else {}
    request = [*request_features(table, main.time, inputs, calendar, now)]
    label_keys = keys if reads_labels else ()
    return Features(
        inputs, request, views, horizon, reads_labels, label_keys, offset, shared, findings
    )


def _is_input_id(column: DraftColumn, main: MainTable, split: Split, screened: Screened) -> bool:
    """Checks whether a model should learn about an id's values, as about those of a category."""
    # Attributes stand in for an id with many values, but may say little about a channel.
    is_described = column.distinct_count > _MAX_INPUT_ID_CARDINALITY and any(
        column.name in lookup.join.columns for lookup in screened.lookups
    )
    # A model should judge people by what is known about them, and not learn who they are.
    is_excluded = is_described or is_person_name(column.name) or [*split.by] == [column.name]
    return is_category(column) and not (is_excluded or main.ids[column.name][1:])
