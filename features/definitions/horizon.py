"""The ``Horizon`` of a forecast, which relates the time it is made to the time it is for."""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass
from datetime import date, timedelta
from typing import TYPE_CHECKING, Any

from tondo.features.definitions.grid import Grid
from tondo.features.durations import DAY, MINUTE, SECOND, Duration, duration, parse_length
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.language.expressions import Expr, col
from tondo.features.values.checks import set_fields
from tondo.features.values.timestamps import from_epoch_micros

if TYPE_CHECKING:
    from tondo.features.definitions.periods import Times

FORECAST_TIME = "forecast_time"
"""The request field and spine column with the time that a forecast is for."""
HORIZON_FIELD = "horizon"
"""The optional request field and batch column that chooses a horizon, such as ``"3d"``."""
MAX_HORIZONS = 400


def forecast_time() -> Expr:
    """Returns the time that a forecast is for, in a request view or a key. See ``Horizon``."""
    return col(FORECAST_TIME)


@dataclass(frozen=True, slots=True)
class Horizon:
    """How far a forecast looks ahead, as in ``Horizon(days(7), step=days(1))``.

    A forecast is made at the start of the current period, from the periods before it. One step
    ahead is therefore the current period, whose value is not known yet.

    Args:
        ahead: The horizon: a multiple of ``step``, or calendar months such as ``"3mo"``.
        step: The length of the period that a row describes. None is for rows at irregular times,
            whose forecast is made at the request, for exactly ``ahead`` later.
        shortest: The model then also learns each horizon from this one to ``ahead``.
        anchor: The start of any period. Defaults to midnight, on a Monday for whole weeks.
        zone: The time zone whose calendar the periods follow.
    """

    ahead: int | timedelta | str
    _: KW_ONLY
    step: int | timedelta | str | None
    shortest: int | timedelta | str | None = None
    anchor: date | str | int | None = None
    zone: str | None = None

    def __post_init__(self) -> None:
        from tondo.features.definitions.periods import validate_period
        from tondo.features.definitions.schedule import Schedule

        for name in ("ahead", "step", "shortest"):
            length = validate_period("Horizon", name, getattr(self, name))
            set_fields(self, **{name: Duration(length) if isinstance(length, int) else length})
        if self.ahead is None:
            raise DefinitionError("Horizon needs a length", "Use Horizon(days(7), step=days(1)).")
        if self.step is None:
            if isinstance(self.ahead, str) or self.shortest or self.anchor or self.zone:
                raise DefinitionError(
                    "Horizon: months, shortest=, anchor= and zone= need a step",
                    "Set step= to the distance between a series' rows, such as days(1).",
                )
            return
        schedule = Schedule(self.step, None, self.anchor, self.zone)
        set_fields(self, anchor=schedule.anchor, zone=schedule.zone)
        self._check_steps()

    def _check_steps(self) -> None:
        from tondo.features.definitions.periods import format_period

        step = format_period(self.step)
        if isinstance(self.step, int) and self.step < MINUTE:
            raise DefinitionError(f"Horizon: a step of {step} is under a minute", "Use step=None.")
        for name in ("ahead", "shortest"):
            if (length := getattr(self, name)) and not self._count_steps(length):
                raise DefinitionError(
                    f"Horizon: {name}={format_period(length)} is not a multiple of step={step}",
                    "Use whole steps. Write months as '3mo' in both.",
                )
        if not 0 < len(self.steps) <= MAX_HORIZONS:
            raise DefinitionError(
                f"Horizon: there must be 1 to {MAX_HORIZONS} steps from shortest= to ahead=",
                "Set shortest= to at most ahead=, and train a second model for further horizons.",
            )

    def _count_steps(self, length: Any) -> int:
        """Returns how many steps a length has, or 0 if that is not a whole number."""
        if self.step is None:
            return int(length == self.ahead)
        if isinstance(length, str) != isinstance(self.step, str):
            return 0
        count, remainder = divmod(_number(length), _number(self.step))
        return 0 if remainder else count

    @property
    def steps(self) -> range:
        """The horizons, in steps. Without a ``step``, the only one counts as 1."""
        return range(
            self._count_steps(self.shortest or self.ahead), self._count_steps(self.ahead) + 1
        )

    @property
    def grid(self) -> Grid | None:
        """The starts of the periods, or None for irregular rows."""
        if not isinstance(self.step, int | str):
            return None
        step = self.step if isinstance(self.step, str) else int(self.step)
        return Grid(step, self.anchor if isinstance(self.anchor, int) else None, self.zone)

    @property
    def min_lead(self) -> int:
        """The least time (µs) from making a forecast to the time that it is for."""
        if self.step is None:
            return _number(self.ahead)
        return (self.steps[0] - 1) * _number(self.step) * (28 * DAY if self._has_months else 1)

    @property
    def _has_months(self) -> bool:
        return isinstance(self.step, str)

    def format(self, steps: int) -> str:
        """Formats one of the ``steps`` as requests name it, such as ``"3d"``."""
        length = steps * _number(self.step or self.ahead)
        return f"{length}mo" if self._has_months else duration(length)

    def parse(self, text: str) -> int:
        """Returns the steps of a horizon such as ``"3d"``. Raises BadInput unless it is learned."""
        from tondo.features.definitions.periods import parse_months

        length = parse_months(text) or parse_length(text)
        if (steps := self._count_steps(length or -1)) not in self.steps:
            names = ", ".join(repr(self.format(each)) for each in self.steps[:3])
            hint = f"Ask for {names}{' and so on' if len(self.steps) > 3 else ''}."
            if not length:
                raise BadInput(f"cannot read the horizon {text[:40]!r}", hint)
            raise BadInput(
                f"this model forecasts {self.describe()} ahead, not {text[:40]!r}",
                f"{hint} To learn more horizons, set shortest= and ahead= in the model's Horizon, "
                "and train again.",
            )
        return steps

    def describe(self) -> str:
        """Formats all horizons, as in ``"1d to 7d"``."""
        return " to ".join(map(self.format, dict.fromkeys([self.steps[0], self.steps[-1]])))

    def covers(self, other: Horizon) -> bool:
        """Whether every request that ``other`` accepts gets the same time from this horizon."""
        is_same = (self.grid, self.ahead) == (other.grid, other.ahead)
        return is_same and self.steps[0] <= other.steps[0]

    def made_at(self, times: Times, steps: int | Times) -> Times:
        """Returns when the forecasts for these times (UTC µs) are made, ``steps`` ahead."""
        grid = self.grid
        return grid.floor_all(times, 1 - steps) if grid else times - _number(self.ahead)

    def forecast_times(self, times: Times, steps: int) -> Times:
        """Returns which times requests at these times (UTC µs) are for, ``steps`` ahead."""
        grid = self.grid
        return grid.floor_all(times, steps - 1) if grid else times + _number(self.ahead)

    def period(self, time: Expr) -> Expr:
        """Numbers the period that contains a time. The next period has the next number.

        With ``past = mean(x).by(horizon.period(col("day")))``, the value seven steps before the
        forecast's time is ``ref("view:past").get(horizon.period(forecast_time()) - 7)``.
        """
        from tondo.features.language.zones import local_time

        if (grid := self.grid) is None:
            raise DefinitionError("Horizon: period() needs a step", "Set step=, such as days(1).")
        start, length = grid.floor(0), _number(grid.every)
        if not self._has_months and (self.zone is None or length % DAY):
            return (time.cast(int) - start) // length
        local = time.in_zone(self.zone) if self.zone else time
        first = from_epoch_micros(local_time(start, self.zone or "UTC"))
        if first.hour or first.minute or first.second or (self._has_months and first.day > 1):
            raise DefinitionError(
                "Horizon: period() needs calendar periods that start with a day or a month",
                "Move anchor= to midnight, and for months to the first day.",
            )
        if self._has_months:
            return (local.year() * 12 + local.month() - first.month) // length
        return (local.date().cast(int) - int(first.timestamp()) * int(SECOND)) // length


def _number(length: Any) -> int:
    """Returns a length in its own unit: months or µs."""
    return int(length.removesuffix("mo") if isinstance(length, str) else length)
