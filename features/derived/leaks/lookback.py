"""Checks that the declared lookback is enough to recompute single days."""

from __future__ import annotations

from collections.abc import Mapping

from tondo.features.derived.leaks.cuts import key_samples
from tondo.features.derived.leaks.messages import lookback_error
from tondo.features.derived.leaks.profile import Profile
from tondo.features.derived.leaks.replay import RecomputationFailed, Replay, Selection
from tondo.features.derived.leaks.tables import fetch_value, open_tables
from tondo.features.derived.recomputation import RowFiles
from tondo.features.durations import DAY

_MAX_DAYS = 5
_EXTRA_LOOKBACK = 3 * DAY


def check_lookback(replay: Replay, lookback: int) -> list[str]:
    """Raises LookbackTooShort if rows depend on inputs beyond the lookback. Returns notes."""
    run = replay.run
    if run.ranges is None:
        days = replay.read(_choose_days, dict(run.inputs), run.output, replay.profile, lookback)
        selections = [Selection(((day, day + DAY),)) for day in days]
    else:
        # Reading all history would make every incremental run as expensive as a full one.
        selections = [Selection(run.ranges, lookback=2 * lookback + _EXTRA_LOOKBACK)]
    notes = []
    for selection in selections:
        try:
            difference = replay.compare(selection)
        except RecomputationFailed as error:
            notes = [f"The lookback was not fully checked, because the code failed: {error.what}"]
            continue
        if difference.missing or difference.extra:
            raise lookback_error(run.source, difference, lookback, selection.lookback)
    return notes


def _choose_days(
    inputs: Mapping[str, RowFiles], output: RowFiles, profile: Profile, lookback: int
) -> list[int]:
    """Returns the last and a middle day, and days with a related input row just out of reach."""
    day = f"(a.__event - (a.__event % {DAY} + {DAY}) % {DAY})"
    with open_tables(inputs, output=output) as db:
        all_days = db.execute(f"SELECT DISTINCT {day} FROM output a ORDER BY 1").fetchall()
        if len(all_days) <= 2:
            return [start for (start,) in all_days]
        days = {all_days[-1][0], all_days[len(all_days) // 2][0]}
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
    return sorted(days)
