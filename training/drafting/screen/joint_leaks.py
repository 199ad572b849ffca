"""Excludes the columns that determine the label together, also across tables."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pyarrow as pa

from tondo.features.findings import Finding
from tondo.training.drafting.profile.ids import is_identifier
from tondo.training.drafting.profile.measures import is_unique, take_rows
from tondo.training.drafting.screen.evidence import LeakageSample
from tondo.training.drafting.screen.formulas import find_determining_columns
from tondo.training.drafting.screen.results import Lookup
from tondo.training.drafting.screen.screening import Screening
from tondo.training.drafting.tables import DraftColumn
from tondo.training.drafting.target.main_table import MainTable


def screen_joint_leaks(
    main: MainTable, columns: Sequence[DraftColumn], lookups: Sequence[Lookup], screening: Screening
) -> None:
    """Marks as suspects enough columns that the rest do not determine the label."""
    evidence, table = screening.evidence, main.table
    samples = {c.name: take_rows(c, evidence.rows) for c in columns if c.name not in main.ids}
    trusted_names = set()
    for number, lookup in enumerate(lookups):
        values = {
            f"{number}:{c.name}": take_rows(c, lookup.rows)
            for c in lookup.values
            if not is_identifier(c)
        }
        samples |= values
        if not is_unique(table, lookup.join.columns):  # such as a list price, which many rows share
            trusted_names |= set(values)
    for name, column in samples.items():
        if column.dtype == "time":  # the model reads its age
            now = table.columns[main.time].floats[evidence.rows] if main.time else 0.0
            ages = pa.array(now - column.floats, from_pandas=True)
            samples[name] = replace(column, dtype="float", values=ages)
    is_only_input = len(samples) == 1
    while members := find_determining_columns(samples, evidence):
        names = [*dict.fromkeys(screening.name(samples[member]) for member in members)]
        verb = "together determine" if names[1:] else "determines"
        reason = f"{' and '.join(names)} {verb} {evidence.outcome.column.name}"
        candidates = [samples[m] for m in members if m not in trusted_names] or [
            samples[m] for m in members
        ]
        # Without its only input there would be no model.
        if is_only_input or not [
            c for c in _choose_suspects(candidates, evidence) if screening.is_leak(c, reason)
        ]:
            message = f"{reason}, so the score will be close to perfect"
            screening.findings.append(
                Finding("label-leak", message + ".", subject=", ".join(names))
            )
            samples = {name: column for name, column in samples.items() if name not in members}
        samples = {name: c for name, c in samples.items() if not screening.is_suspect(c)}


def _choose_suspects(columns: Sequence[DraftColumn], evidence: LeakageSample) -> list[DraftColumn]:
    """Returns the best predictor, and all others that predict the label better than chance.

    The data cannot show which of them are written after the outcome.
    """
    scores = [evidence.score(column.floats) for column in columns]
    chance_level = 2 * min(32, len(evidence.rows) / 20) / len(evidence.rows) + 0.01
    return [
        c
        for c, score in zip(columns, scores, strict=True)
        if score >= min(max(scores), chance_level)
    ]
