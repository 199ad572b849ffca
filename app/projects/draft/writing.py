"""Writes the files of a drafted project as a person would."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence

from tondo.app.projects.draft.calendar_features import calendar_features
from tondo.app.projects.draft.choices import Choices, Facts, History
from tondo.app.projects.draft.model_file import model_file
from tondo.app.projects.draft.source_text import WIDTH, literal, word
from tondo.app.projects.draft.tables import Column, Table
from tondo.features.durations import DAY, HOUR, duration
from tondo.features.reading.preview import python_type

_KEY = re.compile(r"_(id|key|code|no|nr|num|number)$")
_UNITS = (("days", DAY), ("hours", HOUR))
_TO_PREDICT = "  # what the model predicts"


def files(project: str, choices: Choices, question: str) -> dict[str, str]:
    """The files of the project by their paths; ``question`` is what the model answers."""
    name = word(choices.outcome.column.name)
    family = f"{project}.{name}"
    return {
        "definitions.py": _definitions(choices, name),
        f"models/{name}/model.py": model_file(choices, family, name, question),
        "deployment.yaml": _DEPLOYMENT.format(name=name, family=family),
        "project.yaml": _PROJECT.format(project=project, question=json.dumps(question)),
        "test_definitions.py": _test(choices, name),
    }


def _definitions(choices: Choices, name: str) -> str:
    about: list[History | Facts] = [*choices.histories, *choices.facts]
    times = {choices.main.name: choices.time, **{each.table.name: each.time for each in about}}
    tables = {table.name: table for table in (choices.main, *(each.table for each in about))}
    keys = {_keys(each): [each.table.columns[name] for name in _keys(each)] for each in about}
    parts = [_key(columns) for columns in keys.values()]
    parts += [_source(table, times[table.name], choices) for table in tables.values()]
    parts += [_history(history, is_ahead=bool(choices.ahead)) for history in choices.histories]
    parts += [_facts(facts) for facts in choices.facts]
    members = [*map(_view_of, choices.histories), *map(_member, choices.facts)]
    if request := _request(choices, name):
        parts.append(request)
        members.append(f"this_{name}")
    lag = f", lag={_span(choices.ahead)}" if choices.ahead else ""
    service = f'{name}_inputs = f.FeatureService("{name}_inputs", [{", ".join(members)}]{lag})'
    if len(service) > WIDTH:
        lines = "".join(f"        {member},\n" for member in members)
        more = f"    {lag[2:]},\n" if lag else ""
        head = f'{name}_inputs = f.FeatureService(\n    "{name}_inputs",\n'
        service = f"{head}    [\n{lines}    ],\n{more})"
    parts.append(service)
    dated = "from datetime import datetime\n\n" if "datetime" in "\n".join(parts) else ""
    title = f'"""What is known when {name} is predicted."""'
    return "\n\n".join([title, f"{dated}import tondo.features as f", *parts]) + "\n"


def _keys(about: History | Facts) -> tuple[str, ...]:
    return about.keys if isinstance(about, History) else (about.key,)


def _key(columns: Sequence[Column]) -> str:
    name = _entity([column.name for column in columns])
    keys = [literal(column.name) for column in columns]
    types = [python_type(column.dtype) for column in columns]
    if len(columns) > 1:
        return f'{name} = f.Entity("{name}", key=({", ".join(keys)}), type=({", ".join(types)}))'
    kind = "" if types == ["str"] else f", type={types[0]}"
    return f'{name} = f.Entity("{name}", key={keys[0]}{kind})'


def _view_of(history: History) -> str:
    return f"{_entity(history.keys)}_{history.table.name}"


def _entity(keys: Sequence[str]) -> str:
    names = [word(key) for key in keys]
    return "_".join(_KEY.sub("", name) or name for name in names)


def _source(table: Table, time: str, choices: Choices) -> str:
    lines = [f'"{table.name}"', f'table="lake.{table.name}"']
    lines += [f'event_time="{time}"'] if time else []
    lines += [f"{option}={literal(value)}" for option, value in table.format.given().items()]
    label = choices.outcome.column.name if table is choices.main else ""
    schema = [
        f"{literal(name)}: {python_type(dtype)},{_TO_PREDICT if name == label else ''}"
        for name, dtype in table.schema().items()
    ]
    body = "".join(f"    {line},\n" for line in lines)
    columns = "".join(f"        {line}\n" for line in schema)
    return f"{table.name} = f.Source(\n{body}    schema={{\n{columns}    }},\n)"


def _history(history: History, *, is_ahead: bool) -> str:
    over, length = f".over({_span(history.window)})", duration(history.window).replace(" ", "")
    features = {f"count_{length}": f"f.count(){over}"}
    for column in history.numbers:
        features[f"{word(column)}_mean_{length}"] = f"f.mean({_column(column)}){over}"
        if is_ahead:
            features[f"{word(column)}_last"] = f"f.last({_column(column)})"
    return _view(_view_of(history), _entity(history.keys), history.table.name, features)


def _facts(facts: Facts) -> str:
    features = {word(name): f"f.last({_column(name)})" for name in facts.features}
    entity = _entity([facts.key])
    return _view(f"{entity}_facts", entity, facts.table.name, features)


def _member(facts: Facts) -> str:
    view = f"{_entity([facts.key])}_facts"
    if facts.column == facts.key:
        return view
    return f'{view}.as_("{view}", key={{"{facts.key}": "{facts.column}"}})'


def _view(name: str, entity: str, source: str, features: Mapping[str, str]) -> str:
    head = f'    "{name}",\n    entity={entity},\n    source={source},\n'
    return f"{name} = f.FeatureView(\n{head}    features={{\n{_pairs(features)}    }},\n)"


def _request(choices: Choices, name: str) -> str:
    """The view of what requests bring, and of their time."""
    features = dict(_inputs(choices))
    if choices.time:
        for part, expression in calendar_features(choices.main, choices.time).items():
            features.setdefault(part, expression)
    if not features:
        return ""
    types = {n: python_type(choices.main.columns[n].dtype) for n in choices.inputs}
    fields = "".join(f"        {literal(n)}: {t},\n" for n, t in types.items())
    request = f"{{\n{fields}    }}" if fields else "{}"
    return (
        f'this_{name} = f.RequestView(\n    "this_{name}",\n    request={request},\n'
        f"    features={{\n{_pairs(features)}    }},\n)"
    )


def _inputs(choices: Choices) -> Iterator[tuple[str, str]]:
    for name in choices.inputs:
        column = choices.main.columns[name]
        if column.dtype == "time":
            yield f"days_since_{word(name)}", f"(f.query_time() - {_column(name)}) / 86400.0"
        elif column.dtype.startswith("list"):
            yield f"{word(name)}_length", f"{_column(name)}.length()"
        else:
            yield word(name), _column(name)


def _column(name: str) -> str:
    return f"f.col({literal(name)})"


def _pairs(features: Mapping[str, str]) -> str:
    return "".join(f'        "{name}": {value},\n' for name, value in features.items())


def _span(window: int) -> str:
    unit, size = next((u, s) for u, s in _UNITS if window % s == 0)
    return f"f.{unit}({window // size})"


def _test(choices: Choices, name: str) -> str:
    """A test of the first history, or of the request."""
    for history in choices.histories:
        keys = {n: history.table.columns[n].values.drop_null()[0].as_py() for n in history.keys}
        fields = "".join(f"{literal(name)}: {literal(value)}, " for name, value in keys.items())
        length = duration(history.window).replace(" ", "")
        return _HISTORY_TEST.format(
            view=_view_of(history),
            row=f"{{{fields}{literal(history.time)}: NOON}}",
            time=history.time,
            count=f"count_{length}",
        )
    if not choices.inputs:
        return _NO_TEST
    columns = [choices.main.columns[column] for column in choices.inputs]
    row = {each.name: each.values.drop_null()[0].as_py() for each in columns}
    feature, expression = next(_inputs(choices))
    first = columns[0]
    is_plain = expression == _column(first.name)
    fields = "".join(f"        {literal(n)}: {value!r},\n" for n, value in row.items())
    check = (
        f'features["{feature}"] == {row[first.name]!r}' if is_plain else f'"{feature}" in features'
    )
    return _REQUEST_TEST.format(name=name, fields=fields, check=check)


_DEPLOYMENT = """\
apiVersion: tondo/v1
kind: Deployment
metadata:
  name: {name}
spec:
  family: {family}
  version: "@champion"
  model: {name}
"""
_PROJECT = """\
apiVersion: tondo/v1
kind: Project
metadata:
  name: {project}
  description: {question}
"""
_HISTORY_TEST = '''\
"""Tests of features on rows in memory. Run them with pytest."""

from datetime import UTC, datetime

from definitions import {view}

NOON = datetime(2026, 1, 10, 12, tzinfo=UTC)


def test_only_earlier_rows_count() -> None:
    """A row of the same moment is not known yet."""
    row = {row}
    rows = [{{**row, "{time}": NOON.replace(minute=0, hour=11)}}, row]
    assert {view}.test(rows, at=NOON)["{count}"] == 1
'''
_REQUEST_TEST = '''\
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
_NO_TEST = '"""Tests of features on rows in memory. Run them with pytest."""\n'
