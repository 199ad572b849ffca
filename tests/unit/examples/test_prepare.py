"""The example's sources: every moment of 2013 in UTC, checked against the clocks as recorded."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest

from tondo.examples.flights import prepare
from tondo.features import BadInput

DEPARTED, LANDED = 328_521, 327_346


@pytest.fixture(scope="module")
def raw() -> pa.Table:
    """The flights that left, as the package has them."""
    return prepare.departed(prepare.read_flights(prepare.package_data()))


@pytest.fixture(scope="module")
def zones() -> dict[str, str]:
    """The time zone of every airport."""
    return prepare.airport_zones(prepare.package_data())


@pytest.fixture(scope="module")
def flights(raw: pa.Table, zones: dict[str, str]) -> pa.Table:
    """The flights that left, row by row as in ``raw``."""
    return prepare.flights_table(raw, zones)


def disagreements(
    moments: pa.ChunkedArray, recorded: pa.ChunkedArray, zones: list[str]
) -> list[int]:
    """The rows in which the wall clock at our moment is not what was recorded."""
    columns = {"at": moments.to_pandas(), "seen": recorded.to_pandas(), "zone": zones}
    found = list[int]()
    for zone, rows in pd.DataFrame(columns).dropna(subset=["at"]).groupby("zone"):
        local = rows["at"].dt.tz_convert(zone).dt
        found += rows.index[local.hour * 100 + local.minute != rows["seen"] % 2400].tolist()
    return found


def test_no_flight_is_lost(flights: pa.Table) -> None:
    """All flights but the cancelled ones leave, each with an aircraft; 1,175 of them never land."""
    assert flights.num_rows == DEPARTED
    assert flights["tailnum"].null_count == 0
    assert flights["landed_at"].null_count == DEPARTED - LANDED


def test_every_departure_agrees_with_the_clock(flights: pa.Table, raw: pa.Table) -> None:
    """Scheduled moment plus delay shows the recorded departure time, for every flight.

    The scheduled moment lies in the hour that the package gives in UTC, also around a clock change.
    """
    zones = ["America/New_York"] * raw.num_rows
    assert disagreements(flights["departed_at"], raw["dep_time"], zones) == []
    hours = flights["scheduled_at"].to_pandas().dt.floor("h")
    assert (hours == raw["time_hour"].cast(pa.timestamp("us", tz="UTC")).to_pandas()).all()


def test_every_landing_but_one_agrees_with_the_clock(
    flights: pa.Table, raw: pa.Table, zones: dict[str, str]
) -> None:
    """One landing of 327,346 differs: it was recorded at 02:03 in the hour that spring skips."""
    places = [zones[code] for code in raw["dest"].to_pylist()]
    [row] = disagreements(flights["landed_at"], raw["arr_time"], places)
    found = raw.slice(row, 1).to_pylist()[0]
    assert (found["carrier"], found["flight"], found["dest"]) == ("B6", 35, "PBI")
    assert flights["landed_at"][row].as_py() == datetime(2013, 3, 10, 7, 3, tzinfo=UTC)


def test_time_in_the_air_fits_between_the_moments(flights: pa.Table, raw: pa.Table) -> None:
    """Gate to gate takes the time in the air and 5 to 235 minutes on the ground: no day is off."""
    gate_to_gate = pc.subtract(
        flights["landed_at"].cast(pa.int64()), flights["departed_at"].cast(pa.int64())
    )
    minutes = pc.drop_null(pc.subtract(pc.divide(gate_to_gate, 60_000_000), raw["air_time"]))
    assert pc.min_max(minutes).as_py() == {"min": 5, "max": 235}


def test_request_fields_are_local(flights: pa.Table) -> None:
    """Hour and weekday (0 is Monday) are those of the airport's clock at the scheduled time."""
    first = pc.equal(flights["flight_id"], "UA-1545-EWR-2013-01-01T10:15")
    [row] = flights.filter(first).to_pylist()
    assert (row["scheduled_hour"], row["scheduled_weekday"]) == (5, 1)
    assert row["scheduled_minutes"] == 244.0


def test_what_has_no_certain_time_is_refused(raw: pa.Table) -> None:
    """A local time that was skipped or came twice, and an airport without a time zone."""
    eastern = np.array(["America/New_York"], dtype=object)
    for local in ("2013-03-10T02:30", "2013-11-03T01:30"):
        minutes = np.array([local], dtype="M8[m]").astype(np.int64)
        with pytest.raises(BadInput, match="ambiguous or does not exist"):
            prepare.utc_from_local(minutes, eastern)
    with pytest.raises(BadInput, match="time zone not found for"):
        prepare.flights_table(raw.slice(0, 10), {"EWR": "America/New_York"})


def test_a_label_is_settled_when_it_is_known(flights: pa.Table) -> None:
    """A row of the spine is complete five minutes after landing, or a day after leaving."""
    settled = flights["settled_at"].cast(pa.int64()).to_numpy()
    landed = pc.fill_null(flights["landed_at"].cast(pa.int64()), 0).to_numpy()
    departed = flights["departed_at"].cast(pa.int64()).to_numpy()
    minutes = np.where(landed > 0, settled - landed, settled - departed) // 60_000_000
    assert set(minutes[landed > 0]) == {5}
    assert set(minutes[landed == 0]) == {1_440}


@pytest.mark.parametrize(
    ("name", "time", "known", "minutes", "rows"),
    [
        ("departures", "departed_at", "reported_at", 5, DEPARTED),
        ("landings", "landed_at", "reported_at", 5, LANDED),
        ("weather", "observed_at", "published_at", 60, 26_115),
    ],
)
def test_events_are_in_the_order_of_becoming_known(
    flights_sources: Path, name: str, time: str, known: str, minutes: int, rows: int
) -> None:
    """Gate messages come five minutes later, weather reports when their hour is over."""
    table = pq.read_table(flights_sources / f"{name}.parquet")
    moments = table[known].cast(pa.int64()).to_numpy()
    assert (len(moments), bool(np.all(np.diff(moments) >= 0))) == (rows, True)
    assert set(moments - table[time].cast(pa.int64()).to_numpy()) == {minutes * 60_000_000}


def test_the_doubled_weather_hour_is_two_hours(flights_sources: Path) -> None:
    """On 3 November the local hour 1 came twice: there are two reports, an hour apart."""
    weather = pq.read_table(flights_sources / "weather.parquet")
    reports = dict(zip(*(weather[name].to_pylist() for name in ("report_id", "temp")), strict=True))
    assert (reports["EWR-2013-11-03T05"], reports["EWR-2013-11-03T06"]) == (51.98, 50.0)


@pytest.mark.thorough
def test_the_same_bytes_every_time(flights_sources: Path, tmp_path: Path) -> None:
    """Preparing twice gives equal files, so ingesting them again finds nothing to do."""
    for path in prepare.write_sources(tmp_path).values():
        assert path.read_bytes() == (flights_sources / path.name).read_bytes(), path.name
