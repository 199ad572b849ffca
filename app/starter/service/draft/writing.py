"""Generates the source files for a project created by ``tondo init --data``."""

from __future__ import annotations

import json

from tondo.app.starter.service.draft.choices import DraftChoices
from tondo.app.starter.service.draft.definitions_file import (
    DefinitionsFile,
    count_feature_name,
    request_features,
)
from tondo.app.starter.service.draft.model_file import render_model_file
from tondo.app.starter.service.draft.source_text import to_feature_name, to_literal


def generate_files(project: str, choices: DraftChoices, question: str) -> dict[str, str]:
    """Returns the project's file contents by path. ``question`` describes the prediction."""
    name = to_feature_name(choices.outcome.column.name)
    family = f"{project}.{name}"
    definitions = DefinitionsFile(choices, name)
    return {
        "definitions.py": definitions.text,
        f"models/{name}/model.py": render_model_file(choices, family, name, question),
        **resource_files(project, name, question),
        "test_definitions.py": _generate_test(choices, definitions, name),
    }


def resource_files(project: str, name: str, question: str) -> dict[str, str]:
    """Returns the YAML files of the project and its deployment, by path."""
    return {
        "deployment.yaml": _DEPLOYMENT_TEMPLATE.format(name=name, family=f"{project}.{name}"),
        "project.yaml": _PROJECT_TEMPLATE.format(project=project, question=json.dumps(question)),
    }


def _generate_test(choices: DraftChoices, definitions: DefinitionsFile, name: str) -> str:
    """Generates a test for the first history view, or else for the request features."""
    for history in choices.histories:
        keys = {n: history.table.columns[n].values.drop_null()[0].as_py() for n in history.keys}
        fields = "".join(
            f"{to_literal(name)}: {to_literal(value)}, " for name, value in keys.items()
        )
        return _HISTORY_TEST_TEMPLATE.format(
            view=definitions.view_names[0],
            row=f"{{{fields}{to_literal(history.time)}: NOON}}",
            time=history.time,
            count=count_feature_name(history),
        )
    if not choices.inputs:
        return _EMPTY_TEST_FILE
    columns = [choices.main.columns[column] for column in choices.inputs]
    row = {each.name: each.values.drop_null()[0].as_py() for each in columns}
    feature, expression = next(request_features(choices))
    first_column = columns[0]
    is_passthrough = expression == f"f.col({to_literal(first_column.name)})"
    fields = "".join(f"        {to_literal(n)}: {value!r},\n" for n, value in row.items())
    assertion = (
        f'features["{feature}"] == {row[first_column.name]!r}'
        if is_passthrough
        else f'"{feature}" in features'
    )
    return _REQUEST_TEST_TEMPLATE.format(name=name, fields=fields, check=assertion)


_DEPLOYMENT_TEMPLATE = """\
apiVersion: tondo/v1
kind: Deployment
metadata:
  name: {name}
spec:
  family: {family}
  version: "@champion"
  model: {name}
"""
_PROJECT_TEMPLATE = """\
apiVersion: tondo/v1
kind: Project
metadata:
  name: {project}
  description: {question}
"""
_HISTORY_TEST_TEMPLATE = '''\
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
