"""Time, rolling and random splits into training, validation and test rows."""

from __future__ import annotations

import itertools
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, ClassVar

from tondo.features.durations import as_duration, is_duration
from tondo.features.errors import DefinitionError
from tondo.features.offline.retrieval.splits import SPLIT_BUCKETS, EntitySplit, entity_splits
from tondo.features.values.checks import lacks_unit, set_fields, validate_duration
from tondo.features.values.timestamps import to_epoch_micros
from tondo.training.definition.argument_types import check_fields

Moment = datetime | int
Period = tuple[Moment, Moment]

SPLIT_END_SETTINGS = ("train_until", "validate_until", "test_until")
"""The names of the settings that override a time split's end timestamps."""


@dataclass(frozen=True, slots=True)
class TimeSplit:
    """Splits rows into three fixed periods by the spine's time column.

    Each period is a half-open ``(start, end)`` pair of timezone-aware datetimes or UTC µs. They
    must be in order and must not overlap, so that a model is never tested on its past.

    Args:
        train: The period to train on.
        validate: The period for early stopping and tuning.
        test: The period for the final evaluation.
    """

    columns: ClassVar[tuple[str, ...]] = ()
    """The columns to hash. Always empty for a time-based split."""
    train: Period
    validate: Period
    test: Period

    def __post_init__(self) -> None:
        check_fields(self)
        edges = [
            _to_micros(timestamp) for period in self.periods().values() for timestamp in period
        ]
        if any(end < start for start, end in itertools.pairwise(edges)):
            raise DefinitionError(
                "the periods of a time split overlap or are out of order",
                "Put train, validate and test in chronological order, without overlap.",
            )

    def periods(self) -> dict[str, Period]:
        """Returns the train, validate and test periods by name, in chronological order."""
        return {"train": self.train, "validate": self.validate, "test": self.test}

    def bounds(self) -> dict[str, tuple[int, int]]:
        """Returns each period's [start, end) range in UTC µs, keyed by split name."""
        return {name: (_to_micros(a), _to_micros(b)) for name, (a, b) in self.periods().items()}

    def ends(self) -> dict[str, int]:
        """Returns ``train_until``, ``validate_until`` and ``test_until`` in UTC µs."""
        return dict(
            zip(SPLIT_END_SETTINGS, (end for _, end in self.bounds().values()), strict=True)
        )

    def ending(
        self,
        train_until: Moment | None = None,
        validate_until: Moment | None = None,
        test_until: Moment | None = None,
    ) -> TimeSplit:
        """Returns a copy with new end times, preserving the gaps between the periods."""
        return TimeSplit(
            train=(self.train[0], _or_default(train_until, self.train[1])),
            validate=(
                _next_start(self.train, self.validate, train_until),
                _or_default(validate_until, self.validate[1]),
            ),
            test=(
                _next_start(self.validate, self.test, validate_until),
                _or_default(test_until, self.test[1]),
            ),
        )


@dataclass(frozen=True, slots=True)
class RollingSplit:
    """Splits rows into three consecutive periods that end at the newest labeled row.

    For example: ``RollingSplit(train=days(365), validate=days(30), test=days(30))``. Each run
    records the periods that it used. For delayed labels, gaps are inserted between the periods.

    Args:
        train: The length of the training period.
        validate: The length of the validation period.
        test: The length of the test period.
        until: A fixed end for the test period, instead of the newest labeled row.
    """

    columns: ClassVar[tuple[str, ...]] = ()
    """The columns to hash. Always empty for a time-based split."""
    train: int
    validate: int
    test: int
    until: Moment | None = None

    def __post_init__(self) -> None:
        check_fields(self, train=Any, validate=Any, test=Any)
        for name in ("train", "validate", "test"):
            length = as_duration(getattr(self, name))
            has_unit = is_duration(length)
            if not has_unit and (type(length) is not int or length <= 0 or lacks_unit(length)):
                raise DefinitionError(
                    f"{length!r} is not a valid period length",
                    "Pass a duration such as train=days(365). Import days from tondo.features.",
                )
            set_fields(self, **{name: validate_duration("RollingSplit", name, length, least=1)})

    def at(self, until: Moment, gap: int = 0) -> TimeSplit:
        """Returns the fixed time split that ends at ``until``, with ``gap`` µs between periods."""
        end = _to_micros(until)
        validate_end = end - self.test - gap
        return self._with_ends(validate_end - self.validate - gap, validate_end, end)

    def _with_ends(self, train_end: int, validate_end: int, test_end: int) -> TimeSplit:
        return TimeSplit(
            (train_end - self.train, train_end),
            (max(train_end, validate_end - self.validate), validate_end),
            (max(validate_end, test_end - self.test), test_end),
        )

    def bounds(self) -> dict[str, tuple[int, int]]:
        """Returns each period's range in UTC µs. Raises DefinitionError if ``until`` is unset."""
        return self._to_time_split("its periods").bounds()

    def ends(self) -> dict[str, int]:
        """Returns each period's end in UTC µs, or an empty dict if ``until`` is unset."""
        return {} if self.until is None else self.at(self.until).ends()

    def ending(
        self,
        train_until: Moment | None = None,
        validate_until: Moment | None = None,
        test_until: Moment | None = None,
    ) -> RollingSplit | TimeSplit:
        """Returns a copy with new end times; see ``TimeSplit.ending``."""
        split = self if test_until is None else replace(self, until=test_until)
        if train_until is None and validate_until is None:
            return split
        return split._to_time_split("train_until and validate_until").ending(
            train_until, validate_until
        )

    def ending_with_gaps(
        self,
        gap: int,
        train_until: Moment | None = None,
        validate_until: Moment | None = None,
        test_until: Moment | None = None,
    ) -> RollingSplit | TimeSplit:
        """Returns a copy with new end times, in which the periods keep their lengths if they fit.

        A period whose end is not given ends ``gap`` µs before the next one starts.
        """
        split = self if test_until is None else replace(self, until=test_until)
        if train_until is None and validate_until is None:
            return split
        end = split._to_time_split("train_until and validate_until").ends()["test_until"]
        validate_end = _to_micros(_or_default(validate_until, end - self.test - gap))
        train_end = _to_micros(_or_default(train_until, validate_end - self.validate - gap))
        return self._with_ends(train_end, validate_end, end)

    def _to_time_split(self, subject: str) -> TimeSplit:
        if self.until is None:
            raise DefinitionError(
                f"{subject} cannot be determined: a rolling split ends with the newest row",
                "Set test_until as well, or until=… in the model.",
            )
        return self.at(self.until)


@dataclass(frozen=True, slots=True)
class RandomSplit:
    """Splits rows at random, by hashing one or more columns.

    For example: ``RandomSplit(by="customer_id", test=0.2)``.

    Args:
        by: The columns to hash. Rows with equal values are always in the same split, so use a
            row ID to split individual rows, or an entity key to keep each entity together.
        validate: The fraction of rows for validation.
        test: The fraction of rows for testing. The remaining rows are used for training.
        seed: The hash seed. With the same seed, rows stay in their split as new rows arrive.
    """

    by: str | tuple[str, ...]
    validate: float = 0.1
    test: float = 0.1
    seed: int = 0

    def __post_init__(self) -> None:
        check_fields(self)
        if not self.columns:
            raise DefinitionError(
                "a random split requires at least one column to hash",
                'Pass a column name, such as by="customer_id".',
            )
        fractions = (self.validate, self.test)
        if min(fractions) * SPLIT_BUCKETS < 1 or sum(fractions) * SPLIT_BUCKETS > SPLIT_BUCKETS - 1:
            raise DefinitionError(
                f"validate={self.validate} and test={self.test} are not valid fractions",
                "Use positive fractions that sum to less than 1, such as validate=0.1, test=0.1.",
            )

    @property
    def columns(self) -> tuple[str, ...]:
        """The columns that are hashed to assign each row to a split."""
        return (self.by,) if isinstance(self.by, str) else tuple(self.by)

    def bounds(self) -> dict[str, EntitySplit]:
        """Returns each split's hash range, keyed by split name."""
        validate_size, test_size = (
            round(self.validate * SPLIT_BUCKETS),
            round(self.test * SPLIT_BUCKETS),
        )
        sizes = {
            "train": SPLIT_BUCKETS - validate_size - test_size,
            "validate": validate_size,
            "test": test_size,
        }
        return entity_splits(self.columns, sizes, self.seed)

    def ends(self) -> dict[str, int]:
        """Returns an empty dict, because a random split has no periods."""
        return {}

    def ending(self, **ends: Moment | None) -> RandomSplit:
        """Returns the split unchanged. Raises DefinitionError if any end time is given."""
        if names := [name for name, end in ends.items() if end is not None]:
            raise DefinitionError(
                f"{names[0]} does not apply to a random split",
                "Remove this setting, or split the rows by time.",
            )
        return self


Split = TimeSplit | RollingSplit | RandomSplit


def _to_micros(timestamp: Moment) -> int:
    return to_epoch_micros(timestamp) if isinstance(timestamp, datetime) else int(timestamp)


def _next_start(period: Period, next_period: Period, new_end: Moment | None) -> Moment:
    """Returns the next period's new start, preserving the gap that prevents label leakage."""
    if new_end is None:
        return next_period[0]
    gap = _to_micros(next_period[0]) - _to_micros(period[1])
    return _to_micros(new_end) + gap if gap else new_end


def _or_default(timestamp: Moment | None, default: Moment) -> Moment:
    return default if timestamp is None else timestamp
