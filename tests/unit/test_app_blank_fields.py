"""A rule's blank condition or dry run gets a warning."""

from __future__ import annotations

from pathlib import Path

import pytest

import tondo


@pytest.mark.parametrize(("field", "value"), [("only_if", "''"), ("dry_run", "false")])
def test_a_blank_field_of_a_rule_gets_a_warning(tmp_path: Path, field: str, value: str) -> None:
    """With its line, and not once it has a value."""
    file = tmp_path / "rule.yaml"
    start = "apiVersion: tondo/v1\nkind: Rule\nmetadata: {name: r}\nspec:\n  given: m\n"
    store = tondo.open()
    file.write_text(f"{start}  when: version\n  {field}:\n")
    assert f"rule.yaml:7:3: Rule/r: {field} is blank" in " ".join(store.plan(file)["warnings"])
    file.write_text(f"{start}  when: version\n  {field}: {value}\n")
    assert "is blank" not in " ".join(store.plan(file)["warnings"])
