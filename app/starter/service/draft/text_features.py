"""Reports string features that are treated as categories despite having order or structure."""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow.compute as pc

from tondo.app.starter.service.draft.choices import DraftChoices
from tondo.app.starter.service.draft.ids import looks_like_id

_MAX_CATEGORY_VALUES = 20
_DURATION_PATTERN = r"^\s*(-?\d+ days?,? \+?|\d+\.|-)?\d+:\d\d|^PT?\d[\d.YMWDTH]*[DHMS]$"
_COMPOUND_VALUE_PATTERN = r"\d|[,;|{\[]"


def text_feature_notes(choices: DraftChoices) -> Iterator[str]:
    """Yields a warning per duration column and one note for other structured strings."""
    columns = {name: choices.main.columns[name] for name in choices.inputs}
    for facts in choices.facts:
        columns |= {f"{facts.table.name}.{n}": facts.table.columns[n] for n in facts.features}
    column_examples = []
    for name, column in columns.items():
        if column.dtype != "str" or looks_like_id(column) or not column.non_null_count:
            continue
        strings = column.values.drop_null().unique()
        durations, compounds = (
            strings.filter(pc.match_substring_regex(strings, pattern))
            for pattern in (_DURATION_PATTERN, _COMPOUND_VALUE_PATTERN)
        )
        example = (compounds if len(compounds) else strings)[0].as_py()[:40]
        values = f"{len(strings):,} values such as {example!r}"
        if 2 * len(durations) > len(strings):
            yield (
                f"Check: {name} has {values}, which are read as unordered categories. If they are "
                "durations or times of day, store them as seconds, and run init again."
            )
        elif 2 * len(compounds) > len(strings) or len(strings) > _MAX_CATEGORY_VALUES:
            column_examples.append(f"{name} ({values})")
    if column_examples:
        yield (
            f"Read as unordered categories: {', '.join(column_examples)}. "
            "To use a number or substring as a feature, move it to its own column."
        )
