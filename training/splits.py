"""Splits of the rows to learn from: by time, by time up to the newest row, or at random."""

from __future__ import annotations

import itertools
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, ClassVar

from tondo.features.durations import as_duration, is_duration
from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import micros
from tondo.features.offline.splits import PARTS, EntitySplit, entity_splits
from tondo.features.values.checks import checked_duration, lacks_unit, set_fields
from tondo.training.argument_types import check_fields

Moment = datetime | int
Period = tuple[Moment, Moment]

ENDS = ("train_until", "validate_until", "test_until")
"""The settings that move the ends of a split by time."""


@dataclass(frozen=True, slots=True)
class TimeSplit:
    """Three periods ``[from, to)`` of the spine's time, as datetimes with a time zone or UTC µs.

    Each period ends before the next begins, so that no model is tested on its past.
    """

    columns: ClassVar[tuple[str, ...]] = ()
    """The columns that it needs besides the time."""
    train: Period
    validate: Period
    test: Period

    def __post_init__(self) -> None:
        check_fields(self)
        edges = [_micros(moment) for period in self.periods().values() for moment in period]
        if any(late < early for early, late in itertools.pairwise(edges)):
            raise DefinitionError(
                "the periods of a time split overlap or are out of order",
                "Give train, validate and test in chronological order, without overlap.",
            )

    def periods(self) -> dict[str, Period]:
        """The three periods by name, in order."""
        return {"train": self.train, "validate": self.validate, "test": self.test}

    def bounds(self) -> dict[str, tuple[int, int]]:
        """The three periods by name, in UTC µs."""
        return {name: (_micros(a), _micros(b)) for name, (a, b) in self.periods().items()}

    def ends(self) -> dict[str, int]:
        """The ends of the periods in UTC µs, by the argument names of ``ending``."""
        return dict(zip(ENDS, (end for _, end in self.bounds().values()), strict=True))

    def ending(
        self,
        train_until: Moment | None = None,
        validate_until: Moment | None = None,
        test_until: Moment | None = None,
    ) -> TimeSplit:
        """The split with other ends. The next period moves along, and keeps its distance."""
        return TimeSplit(
            train=(self.train[0], _first(train_until, self.train[1])),
            validate=(
                _next_start(self.train, self.validate, train_until),
                _first(validate_until, self.validate[1]),
            ),
            test=(
                _next_start(self.validate, self.test, validate_until),
                _first(test_until, self.test[1]),
            ),
        )


@dataclass(frozen=True, slots=True)
class RollingSplit:
    """Three adjacent periods of given lengths, such as ``days(365)``; the last ends at ``until``.

    Without ``until``, it ends with the newest row that has a label, so that every run learns from
    newer rows. The run then records the periods that it used.
    """

    columns: ClassVar[tuple[str, ...]] = ()
    """The columns that it needs besides the time."""
    train: int
    validate: int
    test: int
    until: Moment | None = None

    def __post_init__(self) -> None:
        check_fields(self, train=Any, validate=Any, test=Any)
        for name in ("train", "validate", "test"):
            length = as_duration(getattr(self, name))
            is_length = is_duration(length)
            if not is_length and (type(length) is not int or length <= 0 or lacks_unit(length)):
                raise DefinitionError(
                    f"{length!r} is not the length of a period",
                    "Write train=days(365), with days from tondo.features.",
                )
            set_fields(self, **{name: checked_duration("RollingSplit", name, length, least=1)})

    def at(self, until: Moment) -> TimeSplit:
        """The periods of which the last ends at ``until``."""
        end = _micros(until)
        test = end - self.test
        validate = test - self.validate
        return TimeSplit((validate - self.train, validate), (validate, test), (test, end))

    def bounds(self) -> dict[str, tuple[int, int]]:
        """The three periods by name, in UTC µs. Raises DefinitionError if they are still open."""
        return self._fixed("its periods").bounds()

    def ends(self) -> dict[str, int]:
        """The ends of the periods in UTC µs; none if they depend on the newest row."""
        return {} if self.until is None else self.at(self.until).ends()

    def ending(
        self,
        train_until: Moment | None = None,
        validate_until: Moment | None = None,
        test_until: Moment | None = None,
    ) -> RollingSplit | TimeSplit:
        """The split with other ends; see ``TimeSplit``."""
        moved = self if test_until is None else replace(self, until=test_until)
        if train_until is None and validate_until is None:
            return moved
        return moved._fixed("train_until and validate_until").ending(train_until, validate_until)

    def _fixed(self, what: str) -> TimeSplit:
        if self.until is None:
            raise DefinitionError(
                f"{what} cannot be determined: a rolling split ends with the newest row",
                "Set test_until as well, or until=… in the model.",
            )
        return self.at(self.until)


@dataclass(frozen=True, slots=True)
class RandomSplit:
    """Shares of the rows, drawn by a hash of the columns ``by``; whatever is left goes to training.

    Rows with the same values of ``by`` are always in the same part. Name the columns that identify
    a row to split rows at random, or those of an entity to have none of them in two parts. The same
    ``seed`` gives the same parts, also after rows were added.
    """

    by: str | tuple[str, ...]
    validate: float = 0.1
    test: float = 0.1
    seed: int = 0

    def __post_init__(self) -> None:
        check_fields(self)
        if not self.columns:
            raise DefinitionError("a random split needs columns", 'Write by="customer_id".')
        shares = (self.validate, self.test)
        if min(shares) * PARTS < 1 or sum(shares) * PARTS > PARTS - 1:
            raise DefinitionError(
                f"validate={self.validate} and test={self.test} are not shares of the rows",
                "Write validate=0.1, test=0.1. The others are for training.",
            )

    @property
    def columns(self) -> tuple[str, ...]:
        """The columns that decide a row's part."""
        return (self.by,) if isinstance(self.by, str) else tuple(self.by)

    def bounds(self) -> dict[str, EntitySplit]:
        """The three parts by name, as ranges of the hash."""
        validate, test = round(self.validate * PARTS), round(self.test * PARTS)
        shares = {"train": PARTS - validate - test, "validate": validate, "test": test}
        return entity_splits(self.columns, shares, self.seed)

    def ends(self) -> dict[str, int]:
        """No ends, as the parts are no periods."""
        return {}

    def ending(self, **ends: Moment | None) -> RandomSplit:
        """The same split. Raises DefinitionError if an end is given, as it has none."""
        if names := [name for name, end in ends.items() if end is not None]:
            raise DefinitionError(
                f"{names[0]} has no meaning for a random split",
                "Leave it out, or split the rows by time.",
            )
        return self


Split = TimeSplit | RollingSplit | RandomSplit


def _micros(moment: Moment) -> int:
    return micros(moment) if isinstance(moment, datetime) else int(moment)


def _next_start(period: Period, following: Period, new_end: Moment | None) -> Moment:
    """Where ``following`` starts if ``period`` gets a new end. A gap keeps labels from leaking."""
    if new_end is None:
        return following[0]
    gap = _micros(following[0]) - _micros(period[1])
    return _micros(new_end) + gap if gap else new_end


def _first(moment: Moment | None, otherwise: Moment) -> Moment:
    return otherwise if moment is None else moment
