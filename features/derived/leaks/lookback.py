"""Checks that the declared lookback is enough to recompute single days."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from tondo.features.derived.leaks.cuts import key_samples
from tondo.features.derived.leaks.history import needs_all_history
from tondo.features.derived.leaks.messages import lookback_error
from tondo.features.derived.leaks.profile import Profile
from tondo.features.derived.leaks.replay import RecomputationFailed, Replay, Selection
from tondo.features.derived.leaks.tables import fetch_value, open_tables
from tondo.features.derived.recomputation import History, RowFiles
from tondo.features.durations import DAY, duration

_MAX_DAYS = 4
_EXAMINED_DAYS = 3
_EXTRA_LOOKBACK = 3 * DAY


def check_lookback(replay: Replay, lookback: int, history: History | None) -> list[str]:
    """Raises LookbackTooShort if rows depend on inputs beyond the lookback.

    Returns notes on anything that could not be verified.
    """
    run, notes = replay.run, []
    if history is None:
        days = replay.read(_choose_days, dict(run.inputs), run.output, replay.profile, lookback)
        selections = [Selection(((day, day + DAY),)) for day in days]
    else:
        if needs_all_history(replay, history, lookback):
            try:
                return _compare_with_all_history(replay, lookback, history)
            except RecomputationFailed as error:
                notes.append(f"The code failed on all history: {error.what}")
        # Reading all history would make every incremental run as expensive as a full one.
        longer = 2 * lookback + _EXTRA_LOOKBACK
        selections = [Selection(run.ranges, lookback=longer)]
        notes.append(
            f"This run did not check whether input rows more than {duration(longer)} away change "
            f"its rows, or its input rows change other days. {_full_run_hint(replay)}"
        )
    for selection in selections:
        try:
            difference = replay.compare(selection)
        except RecomputationFailed as error:
            notes = [f"The lookback was not fully checked, because the code failed: {error.what}"]
            continue
        if difference.missing or difference.extra:
            raise lookback_error(run.source, difference, lookback, selection.lookback)
    return notes


def _compare_with_all_history(replay: Replay, lookback: int, history: History) -> list[str]:
    """Compares the new rows and the stored ones with a recomputation of the whole table."""
    run, notes = replay.run, []
    with replay.recompute(Selection(None)) as whole:
        for rows in (replace(run.output, ranges=run.ranges), history.stored):
            expected = replace(whole, ranges=rows.ranges)
            for _ in range(_EXAMINED_DAYS):
                difference = replay.compare_without_ties(Selection(None), expected, rows)
                if not difference.missing and not difference.extra:
                    break
                examples = [each.expected for each in difference.examples]
                day = (examples or difference.extra_rows.to_pylist())[0]["__event"] // DAY * DAY
                # Blame the lookback only if it reproduces a difference that reruns do not explain.
                difference = replay.compare(Selection(((day, day + DAY),)), whole)
                if difference.missing or difference.extra:
                    raise lookback_error(run.source, difference, lookback, None)
            else:
                notes = [f"Some rows differ from those of a full run. {_full_run_hint(replay)}"]
    return notes


def _full_run_hint(replay: Replay) -> str:
    return f"To recompute all rows, run: tondo features derive {replay.run.source.name} --full"


def _choose_days(
    inputs: Mapping[str, RowFiles], output: RowFiles, profile: Profile, lookback: int
) -> list[int]:
    """Returns the last day, days with a related input row just out of reach, or a middle one."""
    day = f"(a.__event - (a.__event % {DAY} + {DAY}) % {DAY})"
    with open_tables(inputs, output=output) as db:
        all_days = db.execute(f"SELECT DISTINCT {day} FROM output a ORDER BY 1").fetchall()
        if len(all_days) <= 2:
            return [start for (start,) in all_days]
        days = {all_days[-1][0]}
        for key in profile.keys:
            if inputs[key.input].source.has_facts:
                continue
            rows, input_rows = key_samples(key, profile, "output")
            for offset, comparison in ((-lookback, ">"), (DAY + lookback, "<=")):
                if len(days) == _MAX_DAYS:
                    break
                start = fetch_value(
                    db,
                    f"""SELECT {day} FROM (SELECT *, {day} + {offset} AS edge FROM {rows} a) a
                    ASOF JOIN {input_rows} b ON a.key = b.key AND a.edge {comparison} b.__event
                    ORDER BY abs(a.__event - b.__event), 1 LIMIT 1""",
                )
                days |= {start} - {None}
    if len(days) < _EXAMINED_DAYS:
        days.add(all_days[len(all_days) // 2][0])
    return sorted(days)
