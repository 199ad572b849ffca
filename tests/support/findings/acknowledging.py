"""Lets a test's project do what a finding would stop."""

from pathlib import Path

import yaml


def acknowledge(folder: Path, project: str, *findings: str) -> None:
    """Writes the project's ``project.yaml``."""
    document = {"apiVersion": "tondo/v1", "kind": "Project", "metadata": {"name": project}}
    spec = {"findings": {"acknowledge": list(findings)}}
    (folder / "project.yaml").write_text(yaml.safe_dump(document | {"spec": spec}))
