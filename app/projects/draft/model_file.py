"""Writes the model.py of a drafted project."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta

import numpy as np

from tondo.app.projects.draft.choices import Choices
from tondo.app.projects.draft.learner import half_life_days, learner_arguments
from tondo.app.projects.draft.outcomes import Outcome
from tondo.app.projects.draft.source_text import WIDTH, literal
from tondo.app.projects.draft.splitting import balanced_seed
from tondo.app.projects.draft.tables import Column
from tondo.features.durations import DAY, SECOND

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_SHARES = (0.7, 0.85)
"""Where validation and test begin in a table with times."""
_FEW_ROWS = 5_000


def model_file(choices: Choices, family: str, name: str, question: str) -> str:
    """The source of the model ``family``, which predicts the column ``name``."""
    main, outcome = choices.main, choices.outcome
    spine = [f'table="lake.{main.name}"']
    spine += [f'time="{choices.time}"'] if choices.time else []
    spine += [f"label={_label(outcome)}"]
    imports, moments = [], ""
    if not choices.by:
        moments = f"{_moments(main.columns[choices.time], outcome)}\n\n"
        imports.append("from datetime import datetime\n")
        split = "TimeSplit(train=(START, VALIDATE), validate=(VALIDATE, TEST), test=(TEST, END))"
    else:
        by = [literal(column) for column in choices.by]
        columns = by[0] if len(by) == 1 else f"({', '.join(by)})"
        shares = ", validate=0.15, test=0.2" if main.rows < _FEW_ROWS else ""
        seed = balanced_seed(main, choices.by, *((0.15, 0.2) if shares else (0.1, 0.1)))
        split = f"RandomSplit(by={columns}{shares}{f', seed={seed}' if seed else ''})"
    uses = {"col": outcome.happened is not None, "days": half_life_days(choices) > 0}
    if functions := [function for function, is_used in uses.items() if is_used]:
        imports.append(f"from tondo.features import {', '.join(functions)}")
    names = ", ".join(sorted(["CanvasModel", "Gates", "Spine", split.partition("(")[0]]))
    imports.append(f"from tondo.training import {names}")
    arguments = {
        "family": literal(family),
        "service": f'"{name}_inputs"',
        "spine": f"Spine({', '.join(spine)})",
        "split": split,
        "answer": "" if outcome.answer == "probability" else f'"{outcome.answer}"',
        **learner_arguments(choices),
        "gates": "Gates(significance=0.01)",
        "description": literal(question),
    }
    lines = "".join(_argument(key, value) for key, value in arguments.items() if value)
    head = "\n".join([f'"""{question}"""\n', *imports])
    return f"{head}\n\n{moments}MODEL = CanvasModel(\n{lines})\n"


def _argument(name: str, value: str) -> str:
    """An argument in a line of its own, or in several if it is long."""
    if len(name) + len(value) < WIDTH or not value.endswith(")"):
        return f"    {name}={value},\n"
    call, _, inside = value[:-1].partition("(")
    parts = re.split(r", (?=\w+=)", inside)
    return f"    {name}={call}(\n{''.join(f'        {part},{chr(10)}' for part in parts)}    ),\n"


def _label(outcome: Outcome) -> str:
    name = literal(outcome.column.name)
    return name if outcome.happened is None else f"col({name}) == {literal(outcome.happened)}"


def _moments(time: Column, outcome: Outcome) -> str:
    """Where training, validation and test begin, and where the test ends."""
    times = np.sort(
        np.asarray(time.values.filter(outcome.column.values.is_valid()).drop_null().cast("int64"))
    )
    last = len(times) - 1
    moments = [int(times[int(share * last)]) for share in (0.0, *_SHARES, 1.0)]
    # With years or months, two shares may fall on the same time, and leave a part without rows.
    if len(distinct := np.unique(times)) > 2:
        test = max(int(np.searchsorted(distinct, moments[2])), 2)
        validate = min(max(int(np.searchsorted(distinct, moments[1])), 1), test - 1)
        moments[1:3] = int(distinct[validate]), int(distinct[test])
    step = DAY if moments[3] - moments[0] > 30 * DAY else SECOND
    moments = [moment // step * step for moment in (*moments[:3], moments[3] + step)]
    lines = [
        f'{name} = datetime.fromisoformat("{(_EPOCH + timedelta(microseconds=at)).isoformat()}")'
        for name, at in zip(("START", "VALIDATE", "TEST", "END"), moments, strict=True)
    ]
    return "\n".join(lines)
