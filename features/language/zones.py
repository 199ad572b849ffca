"""Local time conversion for the calendar functions, shared by the row and column compilers.

Zones come from the ``tzdata`` package and never from the operating system, whose copy can differ
between the machine that trains a model and the one that serves it.
"""

from __future__ import annotations

import difflib
import logging
import re
from bisect import bisect_left
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import cache
from importlib import resources
from zoneinfo import ZoneInfo

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import tzdata  # type: ignore[import-untyped]

from tondo.features.durations import DAY, SECOND
from tondo.features.errors import DefinitionError, ValueStateError
from tondo.features.language.civil import period_start
from tondo.features.language.columns import Result, to_numpy
from tondo.features.values.naming import is_zone_abbreviation

Times = npt.NDArray[np.int64]

TZDATA_VERSION: str = tzdata.IANA_VERSION
"""The release of the IANA time zone database in use, such as ``2025b``."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_ONE_SECOND = timedelta(seconds=1)
_SECONDS_PER_DAY = DAY // SECOND
_GREGORIAN_CYCLE_S = 146_097 * _SECONDS_PER_DAY
"""400 years in seconds, after which dates and weekdays repeat."""
_MIN_TIMESTAMP_S, _MAX_TIMESTAMP_S = -4 * _GREGORIAN_CYCLE_S, 19 * _GREGORIAN_CYCLE_S
"""The years 370 and 9570: well inside the range of ``datetime``, and outside any zone's history."""
_INT64 = np.iinfo(np.int64)
_INT_MIN, _INT_MAX = int(_INT64.min), int(_INT64.max)


@cache
def warn_on_tzdata_mismatch(model: str, version: str) -> None:
    """Logs a warning, once, if a model was trained with another time zone database."""
    if version != TZDATA_VERSION:
        logging.getLogger("tondo").warning(
            "%s was trained with time zone database %s, but this machine has %s. Local times "
            "differ in zones whose rules changed between these versions.",
            model,
            version,
            TZDATA_VERSION,
        )


@cache
def zone_names() -> frozenset[str]:
    """Returns the names of all IANA time zones."""
    return frozenset(resources.files(tzdata).joinpath("zones").read_text("utf-8").split())


def check_zone(name: str, function: str = "in_zone") -> None:
    """Raises DefinitionError for an unknown time zone name."""
    if name not in zone_names():
        raise DefinitionError(
            f"{function}({name!r}): unknown time zone",
            f"Use an IANA name, such as 'Europe/Berlin'. {_suggest_zone(name)}".strip(),
        )


def _suggest_zone(name: str) -> str:
    if offset := re.fullmatch(r"(?i:utc|gmt)? ?([+-]\d\d?)(:?\d\d)?", name):
        fixed_offset_zone = f"Etc/GMT{-int(offset[1]):+}"
        is_known = fixed_offset_zone in zone_names() and (offset[2] or "00").endswith("00")
        return (
            f"For that fixed offset, use {fixed_offset_zone!r} (the sign is reversed)."
            if is_known
            else ""
        )
    suffix = "/" + name.lower().replace(" ", "_")
    matches = sorted(zone for zone in zone_names() if f"/{zone.lower()}".endswith(suffix))
    if not matches and not is_zone_abbreviation(name):
        matches = difflib.get_close_matches(name, sorted(zone_names()), n=1)
    return f"Did you mean {matches[0]!r}?" if matches else ""


@cache
def _load_zone(name: str) -> ZoneInfo:
    if name not in zone_names():
        raise ValueStateError(f"unknown time zone {name!r}")
    with resources.files(tzdata).joinpath(f"zoneinfo/{name}").open("rb") as file:
        return ZoneInfo.from_file(file, key=name)


def _utc_offset(zone: ZoneInfo, timestamp_s: int) -> int:
    """Returns a zone's UTC offset in µs at a Unix timestamp in seconds."""
    if timestamp_s > _MAX_TIMESTAMP_S:
        timestamp_s = _MAX_TIMESTAMP_S - (_MAX_TIMESTAMP_S - timestamp_s) % _GREGORIAN_CYCLE_S
    offset = (
        (_EPOCH + timedelta(0, max(timestamp_s, _MIN_TIMESTAMP_S))).astimezone(zone).utcoffset()
    )
    assert offset is not None
    return offset // _ONE_SECOND * SECOND


def local_time(time: int, zone: str) -> int:
    """Converts a UTC time to a zone's wall-clock time, both in µs since 1970.

    Raises ValueStateError for an unknown zone, and for a result beyond 64 bits.
    """
    local_us = time + _utc_offset(_load_zone(zone), time // SECOND)
    if not _INT_MIN <= local_us <= _INT_MAX:
        raise ValueStateError("integer overflow")
    return local_us


def local_times(times: Times, zones: pa.StringArray) -> Result:
    """Applies ``local_time`` to a column."""
    offsets = _map_zones(lambda zone, times: _utc_offsets(zone, times // SECOND), times, zones)
    local_us = times + offsets.values
    overflow = ((times ^ local_us) & (offsets.values ^ local_us)) < 0
    return Result(local_us, errors=offsets.errors | overflow)


def utc_time(local_us: int, zone: str) -> int:
    """Returns the first moment at which a zone's clocks show this time or a later one.

    That is the earlier of two repeated times, and the end of the gap for a skipped time.
    """
    return _first_moment(_load_zone(zone), local_us)


def utc_times(local_us: Times, zones: pa.StringArray) -> Result:
    """Applies ``utc_time`` to a column."""

    def in_one_zone(zone: ZoneInfo, local_us: Times) -> Times:
        before, after = (_utc_offsets(zone, (local_us + shift) // SECOND) for shift in (-DAY, DAY))
        times, is_near_change = local_us - before, before != after
        times[is_near_change] = [_first_moment(zone, t) for t in local_us[is_near_change].tolist()]
        return times

    return _map_zones(in_one_zone, local_us, zones)


def _first_moment(zone: ZoneInfo, local_us: int) -> int:
    early, late = sorted(
        local_us - _utc_offset(zone, (local_us + shift) // SECOND) for shift in (-DAY, DAY)
    )
    for time in (early, late):
        if time + _utc_offset(zone, time // SECOND) == local_us:
            return time
    seconds = range(early // SECOND, late // SECOND + 1)
    index = bisect_left(seconds, local_us, key=lambda s: s * SECOND + _utc_offset(zone, s))
    return (seconds.start + index) * SECOND


def local_period_start(time: int, zone: str, period: str | int) -> int:
    """Returns the UTC time at which the local period, such as the day, of a UTC time began."""
    rules = _load_zone(zone)
    offset = _utc_offset(rules, time // SECOND)
    start: int = period_start(time + offset, period)
    if _can_repeat(period) and _utc_offset(rules, (start - offset) // SECOND) == offset:
        return start - offset
    return _first_moment(rules, start)


def local_period_starts(times: Times, zones: pa.StringArray, period: str | int) -> Result:
    """Applies ``local_period_start`` to a column."""

    def in_one_zone(zone: ZoneInfo, times: Times) -> Times:
        offsets = _utc_offsets(zone, times // SECOND)
        starts = period_start(times + offsets, period)
        results: Times = starts - offsets
        rows = (
            _utc_offsets(zone, results // SECOND) != offsets if _can_repeat(period) else slice(None)
        )
        distinct_starts, indices = np.unique(starts[rows], return_inverse=True)
        moments = [_first_moment(zone, start) for start in distinct_starts.tolist()]
        results[rows] = np.array(moments, np.int64)[indices]
        return results

    return _map_zones(in_one_zone, times, zones)


def _can_repeat(period: str | int) -> bool:
    """When clocks go back, an hour happens twice, but a day only gets longer."""
    return isinstance(period, int) and period < DAY


def _map_zones(
    function: Callable[[ZoneInfo, Times], Times], times: Times, zones: pa.StringArray
) -> Result:
    """Applies a function to the times of each zone. An unknown zone is an error."""
    if len(zones) and zones[1:].equals(zones[:-1]):  # usually a constant
        names, zone_codes = [zones[0].as_py()], np.zeros(len(zones), np.int32)
    else:
        encoded = zones.dictionary_encode()
        names, zone_codes = encoded.dictionary.to_pylist(), to_numpy(encoded.indices)
    results, errors = np.zeros(len(times), np.int64), np.zeros(len(times), bool)
    for code, name in enumerate(names):
        rows = np.flatnonzero(zone_codes == code)
        if name in zone_names():
            results[rows] = function(_load_zone(name), times[rows])
        else:
            errors[rows] = True
    return Result(results, errors=errors)


def _utc_offsets(zone: ZoneInfo, seconds: Times) -> Times:
    """Returns UTC offsets for an array of timestamps, looking them up per day where possible.

    No zone changes its offset twice within a day; a test checks that against the database.
    """
    days, day_indices = np.unique(seconds // _SECONDS_PER_DAY, return_inverse=True)
    day_starts = (days * _SECONDS_PER_DAY).tolist()
    start_offsets = np.array([_utc_offset(zone, start) for start in day_starts], np.int64)
    end_offsets = np.array(
        [_utc_offset(zone, start + _SECONDS_PER_DAY - 1) for start in day_starts], np.int64
    )
    offsets: Times = start_offsets[day_indices]
    on_transition = (start_offsets != end_offsets)[day_indices]
    offsets[on_transition] = [
        _utc_offset(zone, timestamp_s) for timestamp_s in seconds[on_transition].tolist()
    ]
    return offsets
