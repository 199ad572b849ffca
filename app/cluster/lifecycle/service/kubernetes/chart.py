"""Renders the Helm chart in ``configs/kubernetes`` without Helm."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import jsonschema
import yaml

from tondo.app.cluster.lifecycle.service.kubernetes.go_template import Templates, merge
from tondo.app.errors import BadInput
from tondo.app.installation.settings import CONFIG_DIR
from tondo.features.values.yaml_text import read_foreign_yaml

_CHART_DIR = CONFIG_DIR / "kubernetes" / "chart"
_VALUES_HINT = f"For the values and their defaults, see {_CHART_DIR / 'values.yaml'}."


def read_values(path: Path) -> dict[str, Any]:
    """Returns the chart's defaults, overridden by a file. Raises BadInput if that is invalid."""
    try:
        overrides = read_foreign_yaml(path.read_bytes()) or {}
    except (OSError, yaml.YAMLError) as error:
        raise BadInput(f"cannot read {path}: {error}", _VALUES_HINT) from error
    if not isinstance(overrides, dict):
        raise BadInput(f"{path} is not a mapping of values", _VALUES_HINT)
    values = merge(overrides, read_foreign_yaml((_CHART_DIR / "values.yaml").read_text()))
    try:
        jsonschema.validate(values, json.loads((_CHART_DIR / "values.schema.json").read_text()))
    except jsonschema.ValidationError as error:
        raise BadInput(f"{path}: {error.json_path}: {error.message}", _VALUES_HINT) from error
    return values


def render_chart(values: Mapping[str, Any], installer: str = "kubectl") -> str:
    """Returns the manifests of a release named ``tondo``. Only the installer "Helm" gets hooks."""
    context = {"Values": values, "Release": {"Name": "tondo", "Service": installer}}
    templates, folder = Templates(), _CHART_DIR / "templates"
    files = [*folder.glob("*.tpl"), *sorted(folder.glob("*.yaml"))]
    text = "\n---\n".join(templates.render(file.read_text(), context) for file in files)
    documents = re.split(r"(?m)^---$", re.sub(r"(?m)^ +\n", "", text))
    return "---\n".join(f"{document.strip()}\n" for document in documents if document.strip())
