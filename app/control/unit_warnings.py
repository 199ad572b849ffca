"""Warnings of a plan about definitions in which units of time seem to be confused."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from tondo.app.control.resources import Resource
from tondo.features.checks import lacks_unit
from tondo.features.definitions import FeatureService, FeatureView, RequestView, Source, ViewRole
from tondo.features.durations import MILLISECOND, SECOND, duration, is_multiple
from tondo.features.errors import DefinitionError
from tondo.features.expecting import Expect
from tondo.features.language.derivation import read_features
from tondo.features.language.expressions import DurationLit, Lit
from tondo.features.language.units import Quantity, Units
from tondo.features.naming import short_name

_LENGTHS = ("ttl", "lag", "lateness", "max_staleness")


def unit_warnings(
    before: Sequence[Resource], after: Sequence[Resource], hidden: Collection[str] = ()
) -> Iterator[str]:
    """Warnings about applied and new definitions, except those with an address in ``hidden``.

    Earlier releases stored ``days(7)`` as a plain number of µs, even next to seconds.
    """
    old, new = _Definitions.of(before), _Definitions.of(after)
    for address, definition in new.by_address.items():
        if address in hidden:
            continue
        constants = new.constants(definition)
        applied = old.constants(old.by_address[address]) if address in old.by_address else {}
        for feature in {**applied, **constants}:
            place = f"{address}: {feature}"
            yield from _confused(place, applied.get(feature, []), constants.get(feature, []))
        for name, length in _lengths(definition):
            if length > 1 and (length % MILLISECOND or lacks_unit(length)):
                yield (
                    f"{address}: {name} is only {duration(length)}, because a bare number means "
                    "microseconds. Write it with seconds(), hours() or days()."
                )


def corrected(before: Sequence[Resource], after: Sequence[Resource]) -> set[str]:
    """The addresses of the request views whose values change only because of their units.

    Their fingerprints cannot show that if the seconds come from another view.
    """
    if not any(resource.kind == "RequestView" for resource in before):
        return set()
    old, new = _Definitions.of(before), _Definitions.of(after)
    return {
        address
        for address, view in new.by_address.items()
        if isinstance(view, RequestView)
        and address in old.by_address
        and old.converted(old.by_address[address]).fingerprint != new.converted(view).fingerprint
    }


def _confused(place: str, applied: Sequence[Lit], planned: Sequence[Lit]) -> Iterator[str]:
    """At most one warning for a feature, given the constants that it combines with seconds."""
    converted = {each.value for each in planned if isinstance(each, DurationLit)}
    if remaining := [number for number in _plain(planned) if _looks_like_micros(number)]:
        yield (
            f"{place} combines seconds with {remaining[0]:,.0f}, which looks like "
            f"{duration(round(remaining[0]))} in microseconds. If so, its values are wrong: write "
            "a duration such as days(7), apply the project, and train its models again."
        )
    elif fixed := [n for n in _plain(applied) if n / SECOND in converted or _looks_like_micros(n)]:
        yield (
            f"{place}, as applied, combines seconds with {duration(round(fixed[0]))} in "
            "microseconds, so its values are wrong. This change corrects it; materialize it and "
            "train its models again."
        )


def _plain(constants: Sequence[Lit]) -> list[float]:
    values = (each.value for each in constants if not isinstance(each, DurationLit))
    return [value for value in values if isinstance(value, int | float) and value]


def _looks_like_micros(number: float) -> bool:
    """Whole seconds in µs; but 1e9 and the like stand for "never", and 1,000 days are common."""
    size = abs(number)
    is_never = size >= 1e8 and f"{size:.15e}".startswith("1.000000000000000")
    is_whole_days = size < 1e10 and size % 86_400 == 0 and size % (60 * SECOND) != 0
    return is_multiple(size, SECOND) and size < 1e16 and not is_never and not is_whole_days


def _lengths(definition: Any) -> Iterator[tuple[str, int]]:
    for name in _LENGTHS:
        if length := getattr(definition, name, None):
            yield name, int(length)
    if isinstance(definition, FeatureView):
        for name, aggregation in definition.aggregations.items():
            if aggregation.window is not None:
                yield f"the window of {name}", aggregation.window


@dataclass(frozen=True, slots=True)
class _Definitions:
    """Definitions by address, and views by every name under which request views can read them."""

    by_address: Mapping[str, Any]
    views: Mapping[str, FeatureView | RequestView]

    @classmethod
    def of(cls, resources: Sequence[Resource]) -> _Definitions:
        by_address = {r.address: d for r in resources if (d := r.definition) is not None}
        views: dict[str, FeatureView | RequestView] = {}
        for definition in by_address.values():
            if isinstance(definition, FeatureView | RequestView):
                views[definition.name] = definition
                views.setdefault(short_name(definition.name), definition)
            elif isinstance(definition, FeatureService):
                views |= {m.role: m.view for m in definition.views if isinstance(m, ViewRole)}
        return cls(by_address, views)

    def constants(self, definition: Any) -> dict[str, list[Lit]]:
        """The constants that each feature or rule of a definition combines with seconds."""
        with suppress(DefinitionError):  # the plan itself reports definitions that are invalid
            if isinstance(definition, FeatureView | RequestView):
                return self._units(definition, ()).constants
            if isinstance(definition, Source) and isinstance(definition.expect, Expect):
                rules, units = definition.expect.rows, Units(definition.schema or {})
                units.convert_all(definition.name, rules, tuple(rules))
                return units.constants
        return {}

    def converted(self, view: RequestView) -> RequestView:
        """The view as a service computes it."""
        with suppress(DefinitionError):
            units = Units(view.request, self._other_features(view, (view.name,)))
            features = units.convert_all(view.name, view.features, view.evaluation_order())
            return replace(view, features=features)
        return view

    def _units(self, view: FeatureView | RequestView, path: tuple[str, ...]) -> Units:
        if isinstance(view, FeatureView):
            units = Units(_columns(view))
        else:
            units = Units(view.request, self._other_features(view, (*path, view.name)))
        units.convert_all(view.name, view.features, view.evaluation_order())
        return units

    def _other_features(self, view: RequestView, path: tuple[str, ...]) -> dict[str, Quantity]:
        quantities = {}
        for read in {read for expr in view.features.values() for read in read_features(expr)}:
            address, _, feature = read.rpartition(":")
            other = self.views.get(address.partition("@")[0])
            if other is not None and other.name not in path:
                features = self._units(other, path).features
                quantities |= {read: features[feature]} if feature in features else {}
        return quantities


def _columns(view: FeatureView) -> Mapping[str, str]:
    """Without a schema, only the source's own time columns are known to be times."""
    source = view.source
    if source.is_open:
        return dict.fromkeys((source.event_time, source.available_at), "time")
    return source.view_columns
