"""Generates the source files of a project whose label is computed from events."""

from __future__ import annotations

import json
import textwrap

import numpy as np

from tondo.app.starter.service.draft.events.choices import EventChoices
from tondo.app.starter.service.draft.events.definitions_file import EventDefinitionsFile
from tondo.app.starter.service.draft.events.label import EventLabel
from tondo.app.starter.service.draft.horizons import duration_parts
from tondo.app.starter.service.draft.measures import key_codes
from tondo.app.starter.service.draft.model_file import format_argument, format_assumptions
from tondo.app.starter.service.draft.source_text import MAX_LINE_WIDTH, to_literal
from tondo.app.starter.service.draft.writing import resource_files

_PARAMETERS = {
    "eta": 0.05,
    "max_depth": 3,
    "min_child_weight": 10,
    "colsample_bytree": 0.6,
}
"""Shallow trees: an entity recurs with nearly the same label, which deep ones would memorize."""


def generate_event_files(project: str, choices: EventChoices) -> dict[str, str]:
    """Returns the project's file contents by path."""
    label, definitions = choices.label, EventDefinitionsFile(choices)
    source = definitions.source_names[choices.draft.main.name]
    return {
        "definitions.py": definitions.text,
        f"models/{label.name}/model.py": _render_model(project, choices, source),
        "test_definitions.py": _render_test(label, definitions.view_names[0]),
        **resource_files(project, label.name, label.description),
    }


def _render_model(project: str, choices: EventChoices, source: str) -> str:
    label, sample, options = choices.label, choices.sample, choices.label.options
    units: set[str] = set()

    def render(length: int) -> str:
        count, unit = duration_parts(length)
        units.add(unit)
        return f"{unit}({count})"

    def render_period(length: int) -> str:
        return f'"{label.months(length)}mo"' if label.months(length) else render(length)

    rows, imports = f"time={to_literal(label.time)}", [label.name, source]
    if options.step:
        rows = f"every={render_period(options.step)}"
        rows += f", active_within={render_period(options.active_within)}"
    if label.filters_rows:
        rows += ", where=is_counted"
        imports.append("is_counted")
    train, held_out = render(sample.train), render(sample.held_out)
    arguments = {
        "family": to_literal(f"{project}.{label.name}"),
        "service": f'"{label.name}_inputs"',
        "spine": f"Spine({source}, {rows}, label={label.name})",
        "split": f"RollingSplit(train={train}, validate={held_out}, test={held_out})",
        "answer": '"value"' if options.answer == "value" else "",
        "parameters": json.dumps(_PARAMETERS),
        "rounds": "1000",
        "early_stopping": "50",
        "refit": "True",
        "gates": "Gates(significance=0.01)",
        "description": to_literal(label.description),
    }
    docstring = textwrap.fill(to_literal(label.description)[1:-1], MAX_LINE_WIDTH)
    return (
        f'"""{docstring}"""\n\n'
        f"from definitions import {', '.join(sorted(imports))}\n\n"
        f"from tondo.features import {', '.join(sorted(units))}\n"
        "from tondo.training import CanvasModel, Gates, RollingSplit, Spine\n\n"
        f"{format_assumptions(choices.draft.assumptions)}MODEL = CanvasModel(\n"
        f"{''.join(format_argument(n, text) for n, text in arguments.items() if text)})\n"
    )


def _render_test(label: EventLabel, view: str) -> str:
    index = int(np.argmax(label.is_counted & (key_codes(label.table, label.key) >= 0)))
    names = [*label.key, *(condition.column for condition in label.filters)]
    row = {name: label.table.columns[name].values[index].as_py() for name in names}
    # The file will be committed, where no erasure reaches a real key.
    row |= {name: "someone" if isinstance(row[name], str) else 1 for name in label.key}
    fields = ", ".join(
        f"{to_literal(name)}: {to_literal(value) if isinstance(value, str) else value}"
        for name, value in row.items()
    )
    return _TEST_TEMPLATE.format(view=view, fields=fields, time=to_literal(label.time))


_TEST_TEMPLATE = '''\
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
