"""Creates a drafted project's model, and its label if that is computed from events."""

from __future__ import annotations

import textwrap
from collections.abc import Mapping, Sequence
from dataclasses import astuple
from typing import Any

from tondo.features.definitions.labels import Label
from tondo.features.durations import Duration
from tondo.features.language.expressions import col
from tondo.training.canvas import CanvasModel, Gates, Spine
from tondo.training.definition.naive_rules import NaiveRules
from tondo.training.drafting.define.definitions import DraftDefinitions
from tondo.training.drafting.define.learner import training_arguments
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.events.label import EventLabel
from tondo.training.drafting.events.stage import EventDraft
from tondo.training.drafting.split.periods import find_split_lengths, labeled_times
from tondo.training.drafting.split.random_keys import find_balanced_seed
from tondo.training.drafting.tables import Table
from tondo.training.drafting.write.report import ASSUMPTIONS_HEADING
from tondo.training.splits import RandomSplit, RollingSplit
from tondo.training.writing.modules import TEXT_WIDTH
from tondo.training.writing.project_code import Statement
from tondo.training.writing.values import Line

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


def define_column_model(draft: Draft, project: str, definitions: DraftDefinitions) -> Statement:
    """Returns the model that predicts a label column."""
    table, outcome, split, features = draft.main, draft.outcome, draft.split, draft.features
    name = outcome.column.name
    options: dict[str, Any] = {"time": draft.time} if draft.time else {}
    options["label"] = name if outcome.happened is None else col(name) == outcome.happened
    options["horizon"] = features.horizon and features.horizon.definition
    rule: RandomSplit | RollingSplit
    if split.by:
        rule = _random_split(table, split.by)
    else:
        if split.gap or features.reads_labels:
            options["label_delay"] = split.gap and Duration(split.gap)
        # A forecast's first rows have no last value to start from.
        horizon = features.horizon if features.offset else None
        warm_up = horizon.definition.min_lead + horizon.step if horizon else 0
        times = labeled_times(table.columns[draft.time], outcome, split.gap)
        rule = RollingSplit(*map(Duration, astuple(find_split_lengths(times, split.gap, warm_up))))
    arguments = {
        "spine": Spine(f"lake.{table.name}", **options),
        "split": rule,
        "answer": "" if outcome.answer == "probability" else outcome.answer,
        "offset": features.offset and f"{definitions.views[0].name}:{features.offset}",
        **training_arguments(draft),
    }
    return _define_model(draft, project, arguments)


def define_label(events: EventDraft, definitions: DraftDefinitions) -> Statement:
    """Returns the label that is computed from events."""
    label, outcome = events.label, events.features.outcome()
    entity, has_lines = definitions.views[0].entity, events.draft.main.name != label.table.name
    definition = Label(
        definitions.sources[label.table.name],
        outcome,
        within=_period(label, label.options.horizon),
        on=entity,
        closed="right" if has_lines else None,
        zone=label.zone or None,
    )
    arguments = {"outcome": outcome, "on": Line(entity)}
    if has_lines:
        arguments["closed"] = Line("right", "the lines of an event are not its own outcome")
    comment = "The model predicts this label."
    return Statement(definition, label.name, arguments=arguments, comment=comment)


def define_event_model(
    events: EventDraft, project: str, definitions: DraftDefinitions, target: Label
) -> Statement:
    """Returns the model that predicts a label computed from events."""
    label, sample, options = events.label, events.sample, events.label.options
    rows: dict[str, Any] = {"time": label.time}
    if options.step:
        rows = {
            "every": _period(label, options.step),
            "active_within": _period(label, options.active_within),
        }
    where = events.features.is_counted if label.filters_rows else None
    source = definitions.sources[events.draft.main.name]
    arguments = {
        "spine": Spine(source, label=target, where=where, **rows),
        "split": RollingSplit(*map(Duration, (sample.train, sample.held_out, sample.held_out))),
        "answer": "value" if options.answer == "value" else "",
        "parameters": _COUNT_PARAMETERS if options.kind == "count" else _EVENT_PARAMETERS,
        "rounds": 1000,
        "early_stopping": 50,
        "refit": True,
    }
    return _define_model(events.draft, project, arguments)


def _period(label: EventLabel, length: int) -> Duration | str:
    return f"{label.months(length)}mo" if label.months(length) else Duration(length)


def _define_model(draft: Draft, project: str, arguments: Mapping[str, Any]) -> Statement:
    may_read_labels = draft.features.reads_labels or not draft.time
    has_rules = may_read_labels and draft.outcome.answer != "classes"
    rules = NaiveRules(tuple(draft.features.label_keys)) if has_rules else None
    model = CanvasModel(
        family=f"{project}.{draft.name}",
        service=f"{draft.name}_inputs",
        gates=Gates(significance=0.01, naive=rules),
        description=draft.description,
        **arguments,
    )
    lines = [ASSUMPTIONS_HEADING] if draft.assumptions else []
    for text in draft.assumptions:
        lines += textwrap.wrap(
            text,
            TEXT_WIDTH - 2,
            initial_indent="- ",
            subsequent_indent="  ",
            break_on_hyphens=False,
        )
    return Statement(
        model,
        arguments={"family": Line(model.family)},
        comment="\n".join(lines),
        docstring=draft.description,
    )


def _random_split(table: Table, by: Sequence[str]) -> RandomSplit:
    sizes = (0.15, 0.2) if table.rows < _SMALL_TABLE_ROWS else (0.1, 0.1)
    return RandomSplit(
        tuple(by) if by[1:] else by[0], *sizes, seed=find_balanced_seed(table, by, *sizes)
    )
