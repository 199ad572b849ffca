"""Finds the fields of rules that were left blank, and so do not restrict them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from tondo.app.control.resources import Resource
from tondo.app.control.yaml_places import read_documents
from tondo.app.errors import BadInput
from tondo.app.projects.source_lines import YAML

_BLANK = {
    "only_if": "so the rule has no condition. Write one",
    "dry_run": "so the rule really acts. Write true or false",
}


def blank_fields(resources: Sequence[Resource]) -> Iterator[str]:
    """A warning for each such field. Only the file shows them: a spec has their defaults."""
    rules = {(each.origin, each.address) for each in resources if each.kind == "Rule"}
    for file in sorted({origin for origin, _ in rules if origin.lower().endswith(YAML)}):
        try:
            documents = read_documents(Path(file).read_text(encoding="utf-8"), file)
        except (OSError, UnicodeDecodeError, BadInput):  # it is on another machine, or has changed
            continue
        for document in (each for each in documents if (file, each.address) in rules):
            spec = document.data.get("spec")
            for name, effect in _BLANK.items():
                if isinstance(spec, dict) and spec.get(name, "") is None:
                    yield (
                        f"{document.place('spec', name)}: {document.address}: {name} is blank, "
                        f"{effect}, or remove the field."
                    )
