"""Generates definitions.py with a label and recency, frequency and spending features."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tondo.app.starter.service.draft.calendar_features import calendar_features
from tondo.app.starter.service.draft.definitions_file import DefinitionsFile, FeatureEntry
from tondo.app.starter.service.draft.events.choices import EventChoices
from tondo.app.starter.service.draft.events.conditions import Condition
from tondo.app.starter.service.draft.source_text import (
    render_column,
    render_duration,
    to_feature_name,
    to_literal,
)
from tondo.app.starter.service.draft.views import HistoryView, LookupView
from tondo.features.durations import DAY, duration


class EventDefinitionsFile(DefinitionsFile):
    """Generates the definitions for a label that is computed from events."""

    def __init__(self, choices: EventChoices) -> None:
        self._label, self._columns = choices.label, choices.columns
        self._history = choices.draft.histories[0]
        names = [self._label.name, "is_counted", "event_time", "event_day", "tenure", "amount"]
        super().__init__(choices.draft, self._label.name, reserved_names=names)

    def _shared_expressions(self) -> Iterator[str]:
        label, zone = self._label, self._label.table.local_zone
        horizon = render_duration(label.options.horizon)
        in_zone = f'.in_zone("{zone}")' if zone not in ("", "UTC") else ""
        lines = [
            f"event_time = {render_column(label.time)}",
            f'event_day = event_time{in_zone}.truncate("day")',
            f"tenure = f.query_time() - f.first(event_time) + {horizon}  # padded for newcomers",
        ]
        if self._columns.amount:
            lines.append(f"amount = {' * '.join(map(render_column, self._columns.amount))}")
        if label.filters:
            lines.append(f"is_counted = {_render_conditions(label.filters)}")
        yield "\n".join(lines)
        yield self._render_label()

    @property
    def _where(self) -> str:
        return ".where(is_counted)" if self._label.filters else ""

    @property
    def _count(self) -> str:
        basket = self._label.basket
        return f"f.distinct({render_column(basket)})" if basket else "f.count()"

    def _render_label(self) -> str:
        label, horizon = self._label, self._label.options.horizon
        months = label.months(horizon)
        value = {
            "event": f"f.count(){self._where} > 0",
            "churn": f"f.count(){self._where} == 0",
            "count": f"{self._count}{self._where}",
            "sum": f"f.sum(amount){self._where}",
        }[label.options.kind]
        lines = [
            f"{self.source_names[label.table.name]},",
            f"{value},",
            f'within="{months}mo",' if months else f"within={render_duration(horizon)},",
            f"on={self._define_entity(self._history)},",
        ]
        if label.zone:
            lines.append(f"zone={to_literal(label.zone)},")
        if self._choices.main.name != label.table.name:
            lines.append('closed="right",  # the lines of an event are not its own outcome')
        body = "".join(f"    {line}\n" for line in lines)
        return f"# The model predicts this label.\n{label.name} = f.Label(\n{body})"

    def _label_column(self, table: str) -> str:
        return ""

    def _calendar_features(self) -> dict[str, str]:
        # A part that is the same in all rows teaches nothing, and months would only mark periods.
        step, cycles = self._label.options.step, {"weekday": 7 * DAY, "hour": DAY}
        calendar = calendar_features(self._label.table, self._label.time)
        return {p: calendar[p] for p in cycles if p in calendar and (not step or step % cycles[p])}

    def _view_features(self, view: HistoryView | LookupView, margin: str) -> Iterator[FeatureEntry]:
        if view is not self._history:
            yield from super()._view_features(view, margin)
            return
        windows = {
            duration(window): f".over({render_duration(window)}{margin})"
            for window in self._history.windows
        }
        yield from self._activity_features(windows)
        yield from self._column_features(windows)

    def _activity_features(self, windows: dict[str, str]) -> Iterator[FeatureEntry]:
        where, longest = self._where, [*windows][-1]
        yield "days_since_last", _days_since(f"f.last(event_time){where}")
        for length, over in windows.items():
            yield f"count_{length}", f"{self._count}{where}{over}"
        yield f"active_days_{longest}", f"f.distinct(event_day){where}{windows[longest]}"
        yield "active_days", f"f.distinct(event_day){where}"
        yield "days_since_first", _days_since("f.first(event_time)")
        # Totals over all history grow with the calendar, whereas this rate stays comparable.
        yield "active_day_share", f"f.distinct(event_day){where} / (tenure / f.days(1))"
        if self._label.conditions:
            yield "days_since_any_row", _days_since("f.last(event_time)")
            for length, over in windows.items():
                yield f"rows_{length}", f"f.count(){over}"
        elif self._label.basket:
            yield f"rows_{longest}", f"f.count(){windows[longest]}"
        if refunds := self._label.refunds:
            is_refund = f"{render_column(refunds.column)} < 0"
            yield f"refunds_{longest}", f"f.count().where({is_refund}){windows[longest]}"

    def _column_features(self, windows: dict[str, str]) -> Iterator[FeatureEntry]:
        columns, (longest, over_longest) = self._columns, [*windows.items()][-1]
        if columns.amount:
            name = "amount" if columns.amount[1:] else to_feature_name(columns.amount[0])
            for length, over in windows.items():
                yield f"{name}_sum_{length}", f"f.sum(amount){self._where}{over}.fill_null(0)"
            yield f"{name}_per_active_day", f"f.sum(amount){self._where} / f.distinct(event_day)"
        for name in columns.numbers:
            yield f"{name}_mean_{longest}", f"f.mean({render_column(name)}){over_longest}"
        for name, values in columns.categories.items():
            for value in values:
                condition = f"{render_column(name)} == {to_literal(value)}"
                yield f"{name}_{value}_share_{longest}", f"f.mean({condition}){over_longest}"
            if not values:
                yield (
                    f"{name}_distinct_{longest}",
                    f"f.distinct({render_column(name)}){over_longest}",
                )
            elif not self._label.basket:
                yield f"{name}_last", f"f.last({render_column(name)})"
        for name in columns.attributes:
            yield name, f"f.last({render_column(name)})"


def _days_since(time: str) -> str:
    return f"(f.query_time() - {time}) / f.days(1)"


def _render_conditions(conditions: Sequence[Condition]) -> str:
    if len(conditions) == 1:
        return conditions[0].code
    return "(\n    " + "\n    & ".join(f"({each.code})" for each in conditions) + "\n)"
