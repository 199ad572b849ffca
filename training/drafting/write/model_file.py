"""Generates a drafted project's model.py."""

from __future__ import annotations

import json
import re
import textwrap
from collections.abc import Mapping, Sequence
from dataclasses import asdict

from tondo.training.drafting.draft import Draft
from tondo.training.drafting.events.stage import EventDraft
from tondo.training.drafting.source_text import MAX_LINE_WIDTH, render_duration, to_literal
from tondo.training.drafting.split.periods import (
    SplitLengths,
    find_split_lengths,
    labeled_times,
)
from tondo.training.drafting.split.random_keys import find_balanced_seed
from tondo.training.drafting.tables import Table
from tondo.training.drafting.write.learner import training_arguments
from tondo.training.drafting.write.report import ASSUMPTIONS_HEADING

_SMALL_TABLE_ROWS = 5_000

_EVENT_PARAMETERS = {
    "eta": 0.05,
    "max_depth": 3,
    "min_child_weight": 10,
    "colsample_bytree": 0.6,
}
"""Shallow trees: an entity recurs with nearly the same label, which deep ones would memorize."""

_COUNT_PARAMETERS = {**_EVENT_PARAMETERS, "objective": "count:poisson"}
"""Busy entities vary more than quiet ones, and would dominate a squared error."""

_IMPORTS = {
    "tondo.features": ("col", "days", "hours", "milliseconds", "minutes", "seconds"),
    "tondo.training": (
        "CanvasModel",
        "Gates",
        "NaiveRules",
        "RandomSplit",
        "RollingSplit",
        "Spine",
    ),
}


def render_column_model(draft: Draft, project: str, view_names: Sequence[str]) -> str:
    """Returns the model that predicts a label column."""
    table, outcome, split, features = draft.main, draft.outcome, draft.split, draft.features
    name = to_literal(outcome.column.name)
    label = name if outcome.happened is None else f"col({name}) == {to_literal(outcome.happened)}"
    spine = [
        f'table="lake.{table.name}"',
        *([f'time="{draft.time}"'] if draft.time else []),
        f"label={label}",
    ]
    spine += ["horizon=HORIZON"] if features.horizon else []
    if split.by:
        split_source = _render_random_split(table, split.by)
    else:
        if split.gap or features.reads_labels:
            spine.append(f"label_delay={split.gap and render_duration(split.gap, '')}")
        # A forecast's first rows have no last value to start from.
        horizon = features.horizon if features.offset else None
        warm_up = horizon.definition.min_lead + horizon.step if horizon else 0
        times = labeled_times(table.columns[draft.time], outcome, split.gap)
        split_source = _render_rolling_split(find_split_lengths(times, split.gap, warm_up))
    keys = ", ".join(map(_render_key, features.label_keys))
    arguments = {
        "spine": f"Spine({', '.join(spine)})",
        "split": split_source,
        "answer": "" if outcome.answer == "probability" else f'"{outcome.answer}"',
        "offset": features.offset and f'"{view_names[0]}:{features.offset}"',
        **training_arguments(draft),
    }
    definitions = "from definitions import HORIZON" if features.horizon else ""
    rules = keys and f"entities=[{keys}]"
    return _render_model(draft, project, arguments, rules, definitions)


def render_event_model(events: EventDraft, project: str, source: str) -> str:
    """Returns the model that predicts a label computed from the events in ``source``."""
    label, sample, options = events.label, events.sample, events.label.options

    def period(length: int) -> str:
        return (
            f'"{label.months(length)}mo"' if label.months(length) else render_duration(length, "")
        )

    rows = f"time={to_literal(label.time)}"
    if options.step:
        rows = f"every={period(options.step)}, active_within={period(options.active_within)}"
    rows += ", where=is_counted" if label.filters_rows else ""
    parameters = _COUNT_PARAMETERS if options.kind == "count" else _EVENT_PARAMETERS
    arguments = {
        "spine": f"Spine({source}, {rows}, label={label.name})",
        "split": _render_rolling_split(
            SplitLengths(sample.train, sample.held_out, sample.held_out)
        ),
        "answer": '"value"' if options.answer == "value" else "",
        "parameters": json.dumps(parameters),
        "rounds": "1000",
        "early_stopping": "50",
        "refit": "True",
    }
    names = sorted([label.name, source, *(["is_counted"] if label.filters_rows else [])])
    return _render_model(
        events.draft, project, arguments, definitions=f"from definitions import {', '.join(names)}"
    )


def _render_model(
    draft: Draft,
    project: str,
    arguments: Mapping[str, str],
    rules: str = "",
    definitions: str = "",
) -> str:
    may_read_labels = draft.features.reads_labels or not draft.time
    has_rules = may_read_labels and draft.outcome.answer != "classes"
    body = {
        "family": to_literal(f"{project}.{draft.name}"),
        "service": f'"{draft.name}_inputs"',
        **arguments,
        "gates": f"Gates(significance=0.01{f', naive=NaiveRules({rules})' if has_rules else ''})",
        "description": to_literal(draft.description),
    }
    comment = [f"# {ASSUMPTIONS_HEADING}"] if draft.assumptions else []
    for text in draft.assumptions:
        comment += textwrap.wrap(
            text,
            MAX_LINE_WIDTH,
            initial_indent="# - ",
            subsequent_indent="#   ",
            break_on_hyphens=False,
        )
    model = (
        "MODEL = "
        f"CanvasModel(\n{''.join(_format_argument(n, text) for n, text in body.items() if text)})"
    )
    # Users' text, such as a column named days, is in quotes.
    calls = set(re.findall(r"(\w+)[(.]", re.sub(r'"(?:[^"\\]|\\.)*"', "", model)))
    imports = [
        f"from {module} import {', '.join(used)}"
        if (used := [n for n in names if n in calls])
        else ""
        for module, names in _IMPORTS.items()
    ]
    docstring = textwrap.fill(to_literal(draft.description)[1:-1], MAX_LINE_WIDTH)
    parts = [
        f'"""{docstring}"""',
        definitions,
        "\n".join(filter(None, imports)),
        "\n".join([*comment, model]),
    ]
    return "\n\n".join(filter(None, parts)) + "\n"


def _render_key(names: Sequence[str]) -> str:
    return f"({', '.join(map(to_literal, names))})" if names[1:] else to_literal(names[0])


def _render_rolling_split(lengths: SplitLengths) -> str:
    periods = (f"{name}={render_duration(each, '')}" for name, each in asdict(lengths).items())
    return f"RollingSplit({', '.join(periods)})"


def _render_random_split(table: Table, by: Sequence[str]) -> str:
    is_small = table.rows < _SMALL_TABLE_ROWS
    seed = find_balanced_seed(table, by, *((0.15, 0.2) if is_small else (0.1, 0.1)))
    sizes = ", validate=0.15, test=0.2" if is_small else ""
    return f"RandomSplit(by={_render_key(by)}{sizes}{f', seed={seed}' if seed else ''})"


def _format_argument(name: str, value: str) -> str:
    """Formats a keyword argument on one line, or on several if it is long."""
    if len(name) + len(value) < MAX_LINE_WIDTH or not value.endswith((")", "}")):
        return f"    {name}={value},\n"
    opening, bracket, items = value[:-1].partition("(" if value.endswith(")") else "{")
    lines = "".join(f"        {item},\n" for item in re.split(r', (?=\w+=|"\w+":)', items))
    return f"    {name}={opening}{bracket}\n{lines}    {value[-1]},\n"
