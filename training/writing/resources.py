"""Writes a project's resources as YAML."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import yaml

DEPLOYMENT_FILE = "deployment.yaml"


def resource_text(kind: str, name: str, spec: Mapping[str, Any], **metadata: str) -> bytes:
    """Returns a resource's document, without validating it."""
    document = {"apiVersion": "tondo/v1", "kind": kind, "metadata": {"name": name, **metadata}}
    text = yaml.safe_dump(
        {**document, "spec": spec} if spec else document, sort_keys=False, width=100
    )
    return text.encode()


def champion_spec(name: str, family: str) -> dict[str, str]:
    """Returns the spec of a deployment that serves a family's champion under a name."""
    return {"family": family, "version": "@champion", "model": name}
