"""Checks a derived table for leaks before it is committed."""

from __future__ import annotations

from typing import Literal

import pyarrow as pa

from tondo.features.derived.computation import Computation
from tondo.features.derived.leaks.cuts import choose_cuts
from tondo.features.derived.leaks.gaps import choose_gap_cuts
from tondo.features.derived.leaks.hints import suggest_fix
from tondo.features.derived.leaks.lookback import check_lookback
from tondo.features.derived.leaks.messages import leak_error, nondeterminism_error, superseded_note
from tondo.features.derived.leaks.replay import RecomputationFailed, Replay, Selection
from tondo.features.derived.leaks.report import LeakReport
from tondo.features.derived.leaks.scouts import find_suspects, scout_joined_inputs
from tondo.features.derived.leaks.withdrawn import check_withdrawn_rows
from tondo.features.derived.recomputation import History
from tondo.features.findings import Finding

_SHUFFLED_ROWS = 10_000


def check_derivation(run: Computation, history: History | None) -> LeakReport:
    """Recomputes a table from the inputs available at past times, and compares the results.

    Raises LeakFound, NotDeterministic or LookbackTooShort.
    """
    assert run.source.derived is not None
    replay = Replay(run, history)
    cuts, compared, withdrawn, failures = _compare_cuts(replay)

    rows = max(compared.values(), default=0)
    is_conclusive = rows > 0 and len(failures) <= len(compared)
    notes = []
    if failures:
        notes.append(
            Finding(
                "unchecked",
                f"Skipped {len(failures)} of {len(cuts)} past times, because the code failed on "
                f"the rows available by then: {failures[-1]}",
            )
        )
    elif not replay.profile.output.rows:
        notes.append(Finding("unchecked", "The run produced no rows to compare."))
    elif not rows:
        notes.append(
            Finding("unchecked", "No row claims to be available before the last input row arrived.")
        )
    if rows:
        cut = next(cut for cut, count in compared.items() if count >= min(rows, _SHUFFLED_ROWS))
        notes += replay.check_row_order(Selection(run.ranges, cut))
    elif replay.profile.output.rows:
        _check_rerun(replay)
    doubts = []
    if run.source.derived.lookback is not None:
        doubts = check_lookback(replay, run.source.derived.lookback, history)
    if withdrawn:
        try:
            notes.append(superseded_note(run.source, check_withdrawn_rows(replay, withdrawn)))
        except RecomputationFailed as error:
            is_conclusive = False
            failures.append(error.what)
            notes.append(
                Finding(
                    "unchecked",
                    "Later input removes or replaces some rows, which could not be examined "
                    f"because the code failed: {error.what}",
                )
            )
    status: Literal["passed", "inconclusive"] = "passed" if is_conclusive else "inconclusive"
    notes += [*(Finding("unchecked", doubt) for doubt in doubts), *replay.notes]
    return LeakReport(status, tuple(compared), rows, tuple(notes), bool(failures), bool(doubts))


def _compare_cuts(
    replay: Replay,
) -> tuple[list[int], dict[int, int], dict[int, pa.Table], list[str]]:
    """Returns the cuts, the row count and withdrawn rows of each, and errors. Raises LeakFound."""
    run, inputs = replay.run, dict(replay.run.inputs)
    cuts = replay.read(choose_cuts, inputs, run.output, replay.profile, find_suspects(replay))
    cuts += replay.read(choose_gap_cuts, inputs, run.output, replay.profile)
    cuts += scout_joined_inputs(replay)
    cuts = sorted({cut for cut in cuts if cut < replay.profile.last_arrival})
    compared: dict[int, int] = {}
    withdrawn: dict[int, pa.Table] = {}
    failures = []
    for cut in cuts:
        try:
            difference = replay.compare(Selection(run.ranges, cut))
        except RecomputationFailed as error:
            failures.append(error.what)  # honest code may need more rows than an early cut has
            continue
        if difference.missing:
            hint = replay.read(suggest_fix, run.source, inputs, replay.profile, difference, cut)
            raise leak_error(run.source, difference, cut, hint)
        compared[cut] = difference.compared
        if difference.extra:
            withdrawn[cut] = difference.extra_rows
    return cuts, compared, withdrawn, failures


def _check_rerun(replay: Replay) -> None:
    """Checks that the code is deterministic, which needs no past time."""
    difference = replay.compare(Selection(replay.run.ranges))
    if difference.missing or difference.extra:
        raise nondeterminism_error(replay.run.source, difference, shuffled=False)
