"""Compiles a feature service's request schema when a model is loaded."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from typing import Any

from tondo.features.definitions.grid import Grid
from tondo.features.definitions.horizon import FORECAST_TIME, HORIZON_FIELD
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import SECOND
from tondo.features.errors import BadInput
from tondo.features.online.served import Served
from tondo.serving.inputs.body import Request, Row, read_request
from tondo.serving.inputs.fields import (
    Field,
    compile_field,
    format_rfc3339,
)
from tondo.serving.inputs.forecasts import ForecastTimes
from tondo.serving.inputs.rows import RowReader
from tondo.serving.results import RequestInputs, ServedPosition, ServedProvenance


@dataclass(frozen=True, slots=True)
class RequestShape:
    """A feature service's request schema and output columns.

    ``shared`` lists entity keys that are also request fields, and may be sent as either or both.
    In the shape for requests with ``k``, ``filled`` lists the inputs that the candidates provide.
    A forecast's rows get their ``forecast_time`` from ``forecast``.
    """

    service: str
    keys: tuple[Field, ...]
    fields: tuple[Field, ...]
    outputs: tuple[str, ...]
    dtypes: tuple[str, ...]
    roles: tuple[str, ...]
    times: frozenset[int]
    replay: bool
    shared: tuple[Field, ...] = ()
    views: tuple[str, ...] = field(default=(), compare=False)
    filled: tuple[str, ...] = ()
    forecast: ForecastTimes | None = field(default=None, compare=False)
    grid: Grid | None = None
    _reader: RowReader = field(init=False, compare=False, repr=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "_reader", RowReader(self.keys, self.fields, self.shared))

    def read(self, body: object, now: int) -> tuple[list[dict[str, object]], int]:
        """Returns the checked rows and the query time of a JSON body or a ``Request``."""
        request = read_request(body)
        rows, time = self.rows(request), now if request.at is None else self.time(request, now)
        if self.forecast:
            self.forecast.fill(rows, time)
        return rows, time

    def rows(self, request: Request) -> list[dict[str, object]]:
        """Checks the keys and request fields of every row, and merges them."""
        if request.k:
            self._check_recommendation(request.rows[0])
        return self._reader.read(request.rows)

    def time(self, request: Request, now: int) -> int:
        """Returns the as-of timestamp. Only replay services allow a request to set it."""
        if request.at is None:
            return now
        if not self.replay:
            raise BadInput(
                f'service {self.service!r} uses the wall clock and does not accept "at"',
                'Remove "at", or define the service with clock="replay" and train a new version.',
            )
        return request.at

    def response_times(self, rows: Sequence[Mapping[str, Any]], time: int) -> dict[str, object]:
        """Returns when predictions on a grid or for a horizon are made, and what they are for."""
        made_at = self.grid.floor(time) if self.grid else time
        times: dict[str, object] = {"made_at": format_rfc3339(made_at)}
        if self.forecast:
            times["forecast_times"] = [format_rfc3339(row[FORECAST_TIME]) for row in rows]
        return times

    def inputs(self, time_column: str, now: int) -> RequestInputs:
        """Describes the rows of a request."""
        grid = self.forecast.grid if self.forecast else None
        return {
            "entities": {key.name: key.dtype for key in self.keys},
            "request": {each.name: each.dtype for each in self.fields},
            "optional": [each.name for each in (*self.keys, *self.fields) if each.is_optional],
            "timeColumn": time_column,
            "isForecast": self.forecast is not None,
            "forecastGrid": asdict(grid) if grid else None,
            "storedFeatures": [*self.outputs] if self.views else [],
            "now": now,
        }

    def named(self, values: Sequence[object]) -> dict[str, object]:
        """Maps column names to feature values, formatting timestamps as RFC 3339."""
        return {
            name: _format_if_time(value) if i in self.times else value
            for i, (name, value) in enumerate(zip(self.outputs, values, strict=True))
        }

    def _check_recommendation(self, row: Row) -> None:
        if not self.filled:
            raise BadInput(
                'only a model with candidates accepts "k"',
                'Remove "k", or deploy a version that was trained with candidates=Candidates(…).',
            )
        for name in self.filled:
            if name in row.entities or name in row.request:
                raise BadInput(
                    f'a request with "k" cannot have {name!r}, which the candidates provide',
                    f'Remove {name!r} to get the best items, or "k" to score your own.',
                )


def request_shape(plan: ServicePlan) -> RequestShape:
    """Compiles a service plan's request schema."""
    keys = plan.key_columns
    fields = {name: t for name, t in plan.request_columns.items() if name not in keys}
    ids = (compile_field(n, t, is_optional=True) for n, t in plan.optional_columns.items())
    if plan.horizon:
        fields[HORIZON_FIELD] = "str"
    forecast = ForecastTimes(plan.horizon) if plan.horizon else None
    compile_fields = partial(_compile_fields, forecast=forecast)
    return RequestShape(
        service=plan.name,
        keys=compile_fields(keys),
        fields=(*compile_fields(fields), *ids),
        forecast=forecast,
        grid=plan.grid,
        outputs=tuple(output.column for output in plan.outputs),
        dtypes=tuple(output.dtype for output in plan.outputs),
        roles=tuple(output.view for output in plan.outputs),
        times=frozenset(i for i, output in enumerate(plan.outputs) if output.dtype == "time"),
        replay=plan.clock == "replay",
        views=tuple(dict.fromkeys(each.view.name for each in plan.views)),
        shared=compile_fields(
            {name: t for name, t in keys.items() if name in plan.request_columns}
        ),
    )


def _compile_fields(types: Mapping[str, str], forecast: ForecastTimes | None) -> tuple[Field, ...]:
    fields = {name: compile_field(name, dtype) for name, dtype in types.items()}
    if forecast:
        for name, convert in ((FORECAST_TIME, forecast.parse_time), (HORIZON_FIELD, None)):
            if each := fields.get(name):
                fields[name] = replace(each, convert=convert or each.convert, is_optional=True)
    return tuple(fields.values())


def _format_if_time(value: object) -> object:
    return format_rfc3339(value) if isinstance(value, int) else value


_UNKNOWN_TIER = (None, None)


def provenance(
    plan: RequestShape, feature_row: Served, query_time: int
) -> dict[str, ServedProvenance]:
    """Returns each feature's value and state, and where and when it was read.

    ``tier`` is the cache or store that served the value. ``age_s`` is the number of seconds since
    it was fetched from the store.
    """
    positions = {
        role: serialize_position(position.version, position.cut, position.offsets)
        for role, position in feature_row.positions.items()
    }
    values = plan.named(feature_row.values)
    tiers = {role: (tier, age / SECOND) for role, (tier, age) in feature_row.tiers.items()}
    return {
        name: {
            "value": values[name],
            "state": state,
            "substitute": substitute,
            "at": format_rfc3339(min(query_time, feature_row.at or query_time)),
            "position": positions.get(role),
            "tier": tiers.get(role, _UNKNOWN_TIER)[0],
            "age_s": tiers.get(role, _UNKNOWN_TIER)[1],
        }
        for name, role, state, substitute in zip(
            plan.outputs, plan.roles, feature_row.states, feature_row.substitutes, strict=True
        )
    }


def serialize_position(version: int, cut: int, offsets: Sequence[int]) -> ServedPosition:
    """Serializes a view's read position: its version, cut (UTC µs) and head offsets."""
    return {"version": version, "cut": cut, "offsets": list(offsets)}
