"""Generates model.py for a project created by ``tondo init --data``."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Sequence
from dataclasses import asdict
from datetime import UTC, datetime, timedelta

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.assumptions import ASSUMPTIONS_HEADING
from tondo.app.starter.service.draft.choices import DraftChoices
from tondo.app.starter.service.draft.horizons import duration_parts
from tondo.app.starter.service.draft.learner import half_life_days, training_arguments
from tondo.app.starter.service.draft.outcomes import Outcome
from tondo.app.starter.service.draft.periods import find_split_boundaries, without_immature_labels
from tondo.app.starter.service.draft.source_text import MAX_LINE_WIDTH, to_literal
from tondo.app.starter.service.draft.splitting import find_balanced_seed

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_SMALL_TABLE_ROWS = 5_000


def render_model_file(choices: DraftChoices, family: str, name: str, question: str) -> str:
    """Generates the model.py code for a model family whose target is ``name``."""
    main_table, outcome = choices.main, choices.outcome
    spine_arguments = [f'table="lake.{main_table.name}"']
    spine_arguments += [f'time="{choices.time}"'] if choices.time else []
    spine_arguments += [f"label={_label_expression(outcome)}"]
    imports, constants = [], ""
    if not choices.by:
        mature = without_immature_labels(main_table.columns[choices.time], outcome, choices.gap)
        if choices.gap or choices.reads_label:
            spine_arguments.append(f"label_delay={'GAP' if choices.gap else 0}")
        spine_arguments += [] if mature else ["complete_until=END + GAP"]
        constants = f"{_render_split_constants(choices, mature or outcome)}\n\n"
        imports.append(f"from datetime import datetime{', timedelta' if choices.gap else ''}\n")
        gap = " - GAP" if choices.gap else ""
        periods = f"train=(START, VALIDATE{gap}), validate=(VALIDATE, TEST{gap}), test=(TEST, END)"
        split = f"TimeSplit({periods})"
    else:
        split_columns = [to_literal(column) for column in choices.by]
        columns = split_columns[0] if len(split_columns) == 1 else f"({', '.join(split_columns)})"
        size_arguments = ", validate=0.15, test=0.2" if main_table.rows < _SMALL_TABLE_ROWS else ""
        seed = find_balanced_seed(
            main_table, choices.by, *((0.15, 0.2) if size_arguments else (0.1, 0.1))
        )
        split = f"RandomSplit(by={columns}{size_arguments}{f', seed={seed}' if seed else ''})"
    usage_by_function = {"col": outcome.happened is not None, "days": half_life_days(choices) > 0}
    if functions := [function for function, is_used in usage_by_function.items() if is_used]:
        imports.append(f"from tondo.features import {', '.join(functions)}")
    names = ", ".join(sorted(["CanvasModel", "Gates", "Spine", split.partition("(")[0]]))
    imports.append(f"from tondo.training import {names}")
    arguments = {
        "family": to_literal(family),
        "service": f'"{name}_inputs"',
        "spine": f"Spine({', '.join(spine_arguments)})",
        "split": split,
        "answer": "" if outcome.answer == "probability" else f'"{outcome.answer}"',
        **training_arguments(choices),
        "gates": "Gates(significance=0.01)",
        "description": to_literal(question),
    }
    lines = "".join(format_argument(key, value) for key, value in arguments.items() if value)
    header = "\n".join([f'"""{question}"""\n', *imports])
    return (
        f"{header}\n\n{constants}{format_assumptions(choices.assumptions)}MODEL = "
        f"CanvasModel(\n{lines})\n"
    )


def format_argument(name: str, value: str) -> str:
    """Formats a keyword argument on one line, or on several if it is long."""
    if len(name) + len(value) < MAX_LINE_WIDTH or not value.endswith(")"):
        return f"    {name}={value},\n"
    callee, _, argument_list = value[:-1].partition("(")
    parts = re.split(r", (?=\w+=)", argument_list)
    return f"    {name}={callee}(\n{''.join(f'        {part},{chr(10)}' for part in parts)}    ),\n"


def _label_expression(outcome: Outcome) -> str:
    name = to_literal(outcome.column.name)
    return name if outcome.happened is None else f"col({name}) == {to_literal(outcome.happened)}"


def format_assumptions(assumptions: Sequence[str]) -> str:
    """Formats the assumptions as a comment."""
    if not assumptions:
        return ""
    lines = [f"# {ASSUMPTIONS_HEADING}"]
    for text in assumptions:
        lines += textwrap.wrap(
            text, MAX_LINE_WIDTH, initial_indent="# - ", subsequent_indent="#   "
        )
    return "".join(f"{line}\n" for line in lines)


def _render_split_constants(choices: DraftChoices, outcome: Outcome) -> str:
    """Generates the code that defines the split's boundary and gap constants."""
    periods = find_split_boundaries(choices.main.columns[choices.time], outcome, choices.gap)
    try:
        bounds = {
            n: _EPOCH + timedelta(microseconds=timestamp)
            for n, timestamp in asdict(periods).items()
        }
    except OverflowError:
        raise BadInput(
            f"cannot split table {choices.main.name} by time: column {choices.time} has "
            "placeholders such as 0001-01-01 or 9999-12-31",
            "Clear those cells, or choose another column with --time.",
        ) from None
    lines = [
        f'{name.upper()} = datetime.fromisoformat("{timestamp.isoformat()}")'
        for name, timestamp in bounds.items()
    ]
    if choices.gap:
        count, unit = duration_parts(choices.gap)
        lines.append(f"GAP = timedelta({unit}={count})  # how long it takes to know a label")
    return "\n".join(lines)
