"""``tondo init --data``: a project for a user's own tables."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.errors import BadInput
from tondo.app.projects.draft.choices import Choices, Facts, History, choose
from tondo.app.projects.draft.outcomes import Outcome
from tondo.app.projects.draft.source_text import word
from tondo.app.projects.draft.tables import SERIES, Table, read_tables
from tondo.app.projects.draft.writing import files
from tondo.features.reading.format import Format

Ask = Callable[[str, Sequence[str]], str]
"""Asks the user to choose one of the answers; returns "" if there is no terminal."""
_ANSWERS = {
    "probability": "The probability that {} is {}",
    "classes": "Which {} it is",
    "value": "The value of {}",
}


def draft_project(
    folder: Path,
    name: str,
    data: Sequence[Path],
    predict: str,
    *,
    format: Format,
    ahead: int = 0,
    time: str = "",
    ask: Ask = lambda question, answers: "",
) -> list[str]:
    """Writes the project with a copy of the data, and returns what was decided.

    Raises BadInput or NotFound, and then writes nothing.
    """
    tables = read_tables(data, format)
    predict = predict or _asked(tables, ask)
    choices = choose(tables, predict, ahead, time)
    texts = files(name, choices, question(choices.outcome))
    for path, text in texts.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_text(text, "utf-8")
    about: list[History | Facts] = [*choices.histories, *choices.facts]
    used = {choices.main.name, *(each.table.name for each in about)}
    (folder / "data").mkdir()
    for table in tables:
        if table.name == choices.main.name and SERIES in choices.main.columns:
            columns = {each.name: each.values for each in choices.main.columns.values()}
            pq.write_table(pa.table(columns), folder / "data" / f"{table.name}.parquet")
        elif table.name in used:
            _copy(table.path, folder / "data", table.name)
    return [*_decided(choices), *_unread(tables, used)]


def _asked(tables: Sequence[Table], ask: Ask) -> str:
    columns = [
        name if len(tables) == 1 else f"{table.name}.{name}"
        for table in tables
        for name in table.columns
    ]
    if answer := ask("Which column should be predicted?", columns):
        return answer
    raise BadInput(
        "it is not clear what to predict", f"Add --predict COLUMN: {', '.join(columns[:20])}."
    )


def question(outcome: Outcome) -> str:
    """What the model answers, in a few words."""
    happened = "true" if outcome.happened is None else outcome.happened
    return f"{_ANSWERS[outcome.answer].format(outcome.column.name, happened)}."


def _copy(path: Path, folder: Path, name: str) -> None:
    if path.is_dir():
        shutil.copytree(path, folder / name)
    else:
        shutil.copyfile(path, folder / f"{name}{''.join(path.suffixes)}")


def _decided(choices: Choices) -> Iterator[str]:
    main, outcome = choices.main, choices.outcome
    yield f"{word(outcome.column.name)}: {question(outcome)} Learned from {main.name}."
    if choices.time:
        yield f"A row of {main.name} happens at {choices.time}; the newest rows test the model."
    if choices.inputs:
        yield f"Requests supply {', '.join(choices.inputs)}."
    for history in choices.histories:
        keys = " and ".join(history.keys)
        yield f"The platform knows what {history.table.name} had for the same {keys}."
    for facts in choices.facts:
        yield f"The platform knows {', '.join(facts.features)} of each {facts.column}."
    for name, why in choices.left_out.items():
        yield f"Left out: {name}, because {why}."


def _unread(tables: Sequence[Table], used: set[str]) -> Iterator[str]:
    for table in tables:
        if table.name not in used:
            yield f"Not used: {table.name}, because no column connects it with the others."
        if table.zone:
            yield f"Times of {table.name} are read as {table.zone}: see times= in definitions.py."
        for name, why in table.left_out.items():
            yield f"Not read: {name} of {table.name}: {why}"
