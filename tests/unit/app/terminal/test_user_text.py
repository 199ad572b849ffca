"""Whatever users write into a field stays part of its own line in what commands print."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.conftest import Tondo
from tondo import open as open_store
from tondo.app.installation.compose import open_platform
from tondo.training.gallery import ModelVersion

TEXT = "a\nFORGED\rFORGED\u2028FORGED\x85FORGED\x1b[2J\u202e"
COMMANDS = (
    "audit",
    "get deployments",
    "get projects",
    "describe deployment fraud",
    "why deployment fraud",
    "rollout status fraud",
    "features list",
    "features describe spending",
    "models list",
    "models show shop.fraud:1",
    "models history shop.fraud",
)


def assert_is_only_text(output: str) -> None:
    assert not [line for line in output.splitlines() if line.startswith("FORGED")], output
    assert output.replace("\n", "").isprintable(), output


@pytest.mark.thorough
def test_no_command_lets_a_field_start_a_line(tondo: Tondo, applied: Path) -> None:
    definitions, deployment = applied / "definitions.py", applied / "deployment.yaml"
    fields = f"owner={TEXT!r}, description={TEXT!r}"
    definitions.write_text(definitions.read_text().replace('owner="risk"', fields))
    fields = f"name: fraud, owner: {json.dumps(TEXT)}, description: {json.dumps(TEXT)}"
    deployment.write_text(deployment.read_text().replace("name: fraud", fields))
    with open_platform().gallery_writer("a test") as gallery:
        gallery.create(ModelVersion("shop.fraud", "0" * 64, "fraud", owner=TEXT))
    Path("rows.csv").write_text(f'"{TEXT}",b\n"{TEXT}",1\n')
    runs = [tondo("plan", applied)]
    open_store().apply(applied, reason=TEXT)
    runs += [
        tondo("models", "label", "shop.fraud:1", f"note={TEXT}"),
        tondo("features", "preview", "rows.csv"),
        *(tondo(*each.split(), "-o", form) for each in COMMANDS for form in ("table", "yaml")),
    ]
    for run in runs:
        assert run.code == 0, run.err
        assert_is_only_text(run.out + run.err)
    assert TEXT in [row["reason"] for row in tondo("audit", "-o", "json").data]
