"""The ``Spine`` definition: a model's training rows, their label, and when it becomes known."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass, replace
from datetime import date, timedelta
from typing import Any

from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.definitions.hints import reject_frame
from tondo.features.definitions.horizon import Horizon
from tondo.features.definitions.labels import Label
from tondo.features.definitions.periods import Period, validate_time
from tondo.features.definitions.schedule import Schedule
from tondo.features.definitions.sources import Source
from tondo.features.durations import HOUR
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.composition import aggregations_in
from tondo.features.language.expressions import Expr, col
from tondo.features.lineage.columns import ends_periods
from tondo.features.values.checks import set_fields, validate_duration
from tondo.features.values.naming import short_name
from tondo.training.definition.argument_types import check_fields
from tondo.training.package.python_functions import reject_functions

_SCHEDULE_OPTIONS = ("every", "active_within", "anchor", "zone")
_DELAY_OPTIONS = ("label_delay", "label_known_at", "complete_until")
TIMING_OPTIONS = (*_SCHEDULE_OPTIONS, "on_grid", *_DELAY_OPTIONS)
MADE_AT = "__made_at"
"""The column with the time at which a forecast's row is made."""


def window_column(name: str) -> str:
    """Returns the column that holds the computed values of the ``Label`` with this name."""
    return f"__window_{name}"


@dataclass(frozen=True, slots=True, eq=False)
class Spine:
    """The table of training examples, with entity keys, a timestamp and a label.

    For example: ``Spine("orders", time="ordered_at", label=col("delay") > 15)``, or
    ``Spine(purchases, every=days(7), active_within=days(90), label=churned)``.

    Args:
        table: The name of a lake table, or a source, which may be read in place.
        time: The timestamp column. Defaults to the source's ``event_time`` or, if it has none, to
            the arrival time of its rows.
        label: A column, an expression over the table's columns, a ``Label``, or a mapping with
            one label per model output. Rows without a label are skipped.
        where: A filter. Only rows for which it is true are used. With ``every``, it selects the
            events that make an entity known and active.
        served: The request ID column, if the rows are outcomes of predictions. The model is
            then trained on the feature values that were served, instead of a historical join.
        group: The column that identifies the rows that are ranked together.
        every: Instead of the table's rows, use one row per known entity at this interval: a
            duration, or calendar months such as ``"1mo"``. The key is the ``Label``'s ``on``.
        active_within: With ``every``, include only entities with an event at most this long ago.
        anchor: Any one of the regular times. Defaults to midnight, on a Monday for whole weeks.
        zone: The time zone whose calendar the regular times follow. Defaults to the label's.
        on_grid: Whether predictions use the features as of the latest regular time, instead of
            the newest ones. By default, hourly to daily models do, and so do those that predict
            numbers for a window no longer than ``every``.
        label_delay: How long after its row a label column has its final value.
        label_known_at: The column with the time at which the label became known. Together with
            ``label_delay``, the later time applies, and the column may be null.
        complete_until: The time up to which a delayed label column is up to date. For
            ``label_delay``, defaults to the table's last row.
        weight: A column or an expression that says how much each row counts, in training and in
            every metric. It is not a model input.
        horizon: Makes the model a forecast. A row's time is then the time that it is for, and its
            features are those of the earlier time at which it is made.
    """

    table: str | Source
    time: str = ARRIVAL_COLUMN
    label: Expr | str | Label | Mapping[str, Expr | str | Label] = ""
    where: Expr | None = None
    served: str = ""
    group: str = ""
    _: KW_ONLY
    every: int | timedelta | str | None = None
    active_within: int | timedelta | str | None = None
    anchor: date | str | int | None = None
    zone: str | None = None
    on_grid: bool | None = None
    label_delay: int | timedelta | None = None
    label_known_at: str = ""
    complete_until: date | str | int | None = None
    weight: Expr | str | None = None
    horizon: Horizon | None = None

    def __post_init__(self) -> None:
        reject_frame("Spine", "table", self.table)
        self._reject_aggregations()
        check_fields(self, **dict.fromkeys({*TIMING_OPTIONS} - {"label_known_at", "on_grid"}, Any))
        if isinstance(self.label, str) and not self.label:
            raise DefinitionError(
                f"the spine of {self.place} has no label", "Set label= to the target column."
            )
        hint = "Compute it as a column of a derived table (Source(derived=…)), and train on that."
        reject_functions(f"the label of {self.place}", self.labels(), hint)
        reject_functions(f"where= of the spine of {self.place}", self.where, hint)
        context = f"the spine of {self.place}"
        self._set_weight(context, hint)
        self._set_delay(context)
        self._set_schedule(context)
        has_events = isinstance(self.table, Source) and not self.table.has_facts
        if (self.has_delay or has_events) and self.time == ARRIVAL_COLUMN:
            self._set_default_time(context)
        if self.horizon and (
            self.time == ARRIVAL_COLUMN or self.every or self.served or self.group
        ):
            raise DefinitionError(
                f"{context}: horizon= needs a time column, and excludes every=, served= and group=",
                "Use the rows of a series, as in Spine(sales, label='units', horizon=…).",
            )

    def _reject_aggregations(self) -> None:
        for label in self.label.values() if isinstance(self.label, Mapping) else [self.label]:
            if isinstance(label, Aggregation | Expr) and aggregations_in(label):
                raise DefinitionError(
                    "Spine: a label that aggregates events needs a source and a window",
                    "Use a Label, as in Label(orders, count() > 0, within=days(7), on='user_id').",
                )

    def _set_weight(self, context: str, hint: str) -> None:
        if isinstance(self.weight, str):
            set_fields(self, weight=col(self.weight) if self.weight else None)
        if (weight := self.weight_expression) is None:
            return
        reject_functions(f"weight= of {context}", weight, hint)
        if aggregations_in(weight):
            raise DefinitionError(f"{context}: weight= cannot aggregate events", hint)
        if self.every is not None:
            raise DefinitionError(
                f"{context}: rows at regular times have no columns to take a weight from",
                "Remove weight=, or remove every= to train on the rows of a table.",
            )

    def _set_delay(self, context: str) -> None:
        if self.label_delay is not None:
            is_zero = not validate_duration(context, "label_delay", self.label_delay, least=0)
            delay = 0 if is_zero else validate_duration(context, "label_delay", self.label_delay)
            set_fields(self, label_delay=delay)
        until = validate_time(context, "complete_until", self.complete_until, None)
        set_fields(self, complete_until=until)
        options = [name for name in _DELAY_OPTIONS if getattr(self, name)]
        if options and not self.column_labels():
            raise DefinitionError(
                f"{context}: {options[0]}= applies to a label column, not to a Label",
                f"Remove {options[0]}=. A Label has the options wait= and complete_until=.",
            )
        if options == ["complete_until"]:
            raise DefinitionError(
                f"{context}: complete_until= applies only to a label that becomes known later",
                "Set label_delay= or label_known_at=, or remove complete_until=.",
            )

    def _set_schedule(self, context: str) -> None:
        if self.every is None:
            for name in (*_SCHEDULE_OPTIONS, "on_grid"):
                if getattr(self, name) is not None:
                    raise DefinitionError(
                        f"{context}: {name}= applies only to rows at regular times",
                        f"Set an interval, such as every=days(7), or remove {name}=.",
                    )
            return
        if self.column_labels():
            raise DefinitionError(
                f"{context}: rows at regular times have no columns to take a label from",
                "Use a Label, as in Label(orders, count() > 0, within=days(7), on='user_id').",
            )
        if self.served:
            raise DefinitionError(
                f"{context}: rows at regular times have no request ID", "Remove every= or served=."
            )
        zones = (label.zone for label in self.window_labels().values())
        zone = self.zone or next(filter(None, zones), None)
        schedule = Schedule(self.every, self.active_within, self.anchor, zone)
        if self.on_grid and Period.of(schedule.every).longest < HOUR:
            raise DefinitionError(
                f"{context}: on_grid= needs rows that are at least an hour apart",
                "Remove on_grid=.",
            )
        set_fields(self, **{name: getattr(schedule, name) for name in _SCHEDULE_OPTIONS})

    def _set_default_time(self, context: str) -> None:
        source = next((each for each in self.sources() if each.table == self.place), None)
        if source is None or source.has_facts:
            raise DefinitionError(
                f"{context} has no time column, so it is unknown when its labels are complete",
                "Set the timestamp column with Spine(time=…), or pass a source with event_time=.",
            )
        set_fields(self, time=source.event_time)

    @property
    def place(self) -> str:
        """The name of the lake table, or the location of the external table."""
        return self.table if isinstance(self.table, str) else self.table.table

    @property
    def as_of(self) -> str:
        """The column with the time as of which a row's features are read."""
        return MADE_AT if self.horizon else self.time

    @property
    def weight_expression(self) -> Expr | None:
        """The expression of each row's weight, or None if all rows count the same."""
        return self.weight if isinstance(self.weight, Expr) else None

    @property
    def weight_columns(self) -> tuple[str, ...]:
        """The columns that the weight reads."""
        return () if (weight := self.weight_expression) is None else (*weight.names(),)

    def weight_text(self) -> str:
        """Formats the weight, or returns "" if there is none."""
        from tondo.features.language.feature_text import format_feature

        return "" if (weight := self.weight_expression) is None else format_feature(weight)

    @property
    def schedule(self) -> Schedule | None:
        """The regular times of the rows, or None if they are the table's rows."""
        if self.every is None:
            return None
        return Schedule(self.every, self.active_within, self.anchor, self.zone)

    @property
    def has_delay(self) -> bool:
        """Whether a label becomes known only after its row."""
        return bool(self.delay or self.label_known_at)

    @property
    def delay(self) -> int:
        """The time (µs) from a row until its labels are known, apart from ``label_known_at``."""
        column_delay = int(self.label_delay) if isinstance(self.label_delay, int) else 0
        return max([column_delay, *(label.delay for label in self._declared_windows().values())])

    def latest_known(self, time: int) -> int:
        """Returns the latest completion time (UTC µs) of a label that is known at ``time``.

        As for features, an event at exactly that time is not known yet. Only a window that excludes
        its end, and waits for nothing, is complete without such events.
        """
        labels = self.window_labels().values()
        reads_end = any(label.closed != "left" or label.has_late_events for label in labels)
        return time - 1 if reads_end or self.every is None else time

    @property
    def entity_columns(self) -> tuple[str, ...]:
        """The columns that match rows with their labels' events. Empty without a ``Label``."""
        labels = self._declared_windows().values()
        return tuple(dict.fromkeys(name for label in labels for name in label.keys))

    def label_definitions(self) -> dict[str, Expr | Label]:
        """Returns the labels by name, as declared. A single label is named ""."""
        labels = self.label if isinstance(self.label, Mapping) else {"": self.label}
        return {
            name: col(label) if isinstance(label, str) else label for name, label in labels.items()
        }

    def labels(self) -> dict[str, Expr]:
        """Returns the label expressions by name. A single label is named "".

        A ``Label`` is represented by the column that its computed values are added as.
        """
        return {
            name: col(window_column(name)) if isinstance(label, Label) else label
            for name, label in self.label_definitions().items()
        }

    def column_labels(self) -> dict[str, Expr]:
        """Returns the labels that are computed from the row's columns, by name."""
        return {n: each for n, each in self.label_definitions().items() if isinstance(each, Expr)}

    def window_labels(self) -> dict[str, Label]:
        """Returns each ``Label`` by name, with ``closed`` set if the kind of rows determines it."""
        labels = self._declared_windows()
        for name, label in labels.items():
            if self.every is not None:
                # A total that is stamped with a row's time is that of the period before it.
                closed = "right" if ends_periods(label.source) else "left"
                labels[name] = label.with_default_closed(closed)
            elif label.source.table == self.place:  # a row must not be its own outcome
                labels[name] = label.with_default_closed("right")
        return labels

    def _declared_windows(self) -> dict[str, Label]:
        return {n: each for n, each in self.label_definitions().items() if isinstance(each, Label)}

    def sources(self) -> list[Source]:
        """Returns the source of the rows, unless they name a table, and those of the labels."""
        sources = [label.source for label in self._declared_windows().values()]
        return sources if isinstance(self.table, str) else [self.table, *sources]

    def tables(self) -> list[str]:
        """Returns the table of the rows, followed by any other tables of the labels."""
        return [*dict.fromkeys([self.place, *(source.table for source in self.sources())])]

    def map_sources(self, convert: Callable[[Source], Source]) -> Spine:
        """Returns a copy in which each of the ``sources`` is replaced with ``convert(source)``."""
        windows = {
            name: replace(label, source=convert(label.source))
            for name, label in self._declared_windows().items()
        }
        return replace(
            self,
            table=self.table if isinstance(self.table, str) else convert(self.table),
            label={**self.label, **windows}
            if isinstance(self.label, Mapping)
            else windows.get("", self.label),
        )

    def label_text(self) -> str:
        """Formats everything that determines the labels' values, as stored with a version."""
        from tondo.features.language.feature_text import format_feature

        texts = {name: format_feature(label) for name, label in self.labels().items()}
        texts |= {name: _format_window(label) for name, label in self.window_labels().items()}
        return ", ".join(f"{name}={text}" if name else text for name, text in texts.items())


def _format_window(label: Label) -> str:
    # A project's prefix depends on the installation, and is no part of the definition.
    name = label.source.name
    text = label.describe().replace(f" of {name} within ", f" of {short_name(name)} within ")
    keys = [key if key == column else f"{key}={column}" for key, column in label.keys.items()]
    text += f" per {' and '.join(keys)}" if keys else ""
    text += " (closed right)" if label.closed == "right" else ""
    return text + (f" in {label.zone}" if label.zone else "")
