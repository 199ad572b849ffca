"""Screens the main table and the linked ones."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from tondo.features.findings import Finding
from tondo.training.drafting.link.paths import JoinPaths
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.options.column_names import option_name
from tondo.training.drafting.prepare.event_time import TimeChoice
from tondo.training.drafting.screen.evidence import LeakageSample
from tondo.training.drafting.screen.joint_leaks import screen_joint_leaks
from tondo.training.drafting.screen.lifetime_totals import LifetimeTotals
from tondo.training.drafting.screen.linked_tables import screen_linked_tables
from tondo.training.drafting.screen.main_columns import informative_columns, without_leaks
from tondo.training.drafting.screen.results import History, Lookup, Screened
from tondo.training.drafting.screen.screening import Screening
from tondo.training.drafting.tables import DraftColumn
from tondo.training.drafting.target.main_table import MainTable

_WARNING_THRESHOLD = 0.8
"""A column that explains more than this fraction of a binary outcome is questioned."""


def screen_tables(
    main: MainTable, paths: JoinPaths, times: TimeChoice, options: InitOptions
) -> Screened:
    """Returns what is known when the label column is predicted."""
    screening = Screening(LeakageSample(main.outcome), options)
    totals = LifetimeTotals(main, paths)
    columns = informative_columns(main, screening)
    if not main.series:  # a forecast reads only earlier rows
        link_keys = [join.columns for joins in paths.joins.values() for join in joins]
        columns = without_leaks(main, columns, link_keys, totals, screening)
    lookups, histories, unusable = screen_linked_tables(main, paths, times, totals, screening)
    if not main.series:
        lookups = [_without_suspects(lookup, screening) for lookup in lookups]
        screen_joint_leaks(main, columns, lookups, screening)
        screening.findings += _strong_column_findings(screening, options)
    return screening_result(screening, columns, lookups, histories, unusable)


def screening_result(
    screening: Screening,
    columns: Sequence[DraftColumn],
    lookups: Sequence[Lookup],
    histories: Sequence[History],
    unusable: Mapping[str, str],
) -> Screened:
    """Returns the result, without the suspects, even those detected through another link."""
    return Screened(
        columns=[column for column in columns if not screening.is_suspect(column)],
        lookups=[_without_suspects(lookup, screening) for lookup in lookups],
        histories=[_without_suspects(history, screening) for history in histories],
        left_out={**screening.left_out},
        suspects=tuple(screening.suspects),
        unusable=unusable,
        scores={**screening.scores},
        findings=tuple(screening.findings),
    )


def _without_suspects[Reading: (Lookup, History)](
    reading: Reading, screening: Screening
) -> Reading:
    return replace(reading, values=[c for c in reading.values if not screening.is_suspect(c)])


def _strong_column_findings(screening: Screening, options: InitOptions) -> Iterator[Finding]:
    settled = {*screening.left_out, *(option_name(column, options.main) for column in options.keep)}
    scores = {name: score for name, score in screening.scores.items() if name not in settled}
    name, outcome = (
        max(scores, key=lambda name: scores[name], default=""),
        screening.evidence.outcome,
    )
    if name and scores[name] > _WARNING_THRESHOLD and outcome.answer == "probability":
        message = f"{name} alone explains {scores[name]:.0%} of {outcome.column.name}"
        yield Finding(
            "label-leak", message, f"If it is not known in advance, add --drop {name}.", name
        )
