"""Creates a small project with synthetic data for ``tondo init``, ready to train and serve.

The data is always the same except for its dates.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from string import Template
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.csv as csv

from tondo.app.errors import BadInput, Conflict
from tondo.app.projects.starter.service.gitignore import write_gitignore
from tondo.features.values.naming import did_you_mean

_TEMPLATES_DIR = Path(__file__).resolve().parents[4] / "examples" / "templates"
_PROJECT_NAME_PATTERN = re.compile(r"[a-z][a-z0-9_]*")
_GIT_ENTRIES = (".git", ".gitignore")
"""A folder that contains only these entries counts as empty."""
_HISTORY_SPAN, _VALIDATION_OFFSET, _TEST_OFFSET, _END_OFFSET = (
    timedelta(days=days) for days in (60, 21, 14, 7)
)
"""Days before today at which the data, validation and test begin, and the test ends."""

_ORDER_COUNT, _CUSTOMER_COUNT = 6_000, 300
_DELIVERY_COUNT, _COURIER_COUNT = 6_000, 60
_RETURN_WINDOW_DAYS = 3
"""The template's ``label_delay``. It is short, so that the history suffices for a backtest."""


def write_orders_and_returns(
    folder: Path, start: datetime, now: datetime, return_days: int = _RETURN_WINDOW_DAYS
) -> None:
    """Writes synthetic orders and returns. Return rates depend on the customer and the amount."""
    rng = np.random.default_rng(7)
    customers = rng.integers(0, _CUSTOMER_COUNT, _ORDER_COUNT)
    return_propensity = rng.normal(-1.6, 1.4, _CUSTOMER_COUNT)
    ordered_at = _random_times(rng, start, now, _ORDER_COUNT)
    amount = np.round(rng.lognormal(3.5, 0.6, _ORDER_COUNT), 2)
    return_probability = 1 / (1 + np.exp(-(return_propensity[customers] + 0.02 * (amount - 40))))
    is_returned = rng.random(_ORDER_COUNT) < return_probability
    returned_at = ordered_at + _to_timedelta(rng.uniform(1, return_days, _ORDER_COUNT) * 86_400)
    is_labeled = ordered_at < np.datetime64(_to_naive(now - timedelta(days=return_days)), "s")
    ids = np.char.add("o", np.arange(_ORDER_COUNT).astype(str))
    names = np.char.add("c", customers.astype(str))
    _write_csv(
        folder / "orders.csv",
        order_id=ids,
        customer_id=names,
        amount=amount,
        items=rng.integers(1, 6, _ORDER_COUNT),
        ordered_at=_format_times(ordered_at),
        returned=pa.array(is_returned, mask=~is_labeled),
    )
    is_recorded = is_returned & (returned_at < np.datetime64(_to_naive(now), "s"))
    _write_csv(
        folder / "returns.csv",
        order_id=ids[is_recorded],
        customer_id=names[is_recorded],
        returned_at=_format_times(returned_at[is_recorded]),
    )


def write_deliveries(folder: Path, start: datetime, now: datetime) -> None:
    """Writes synthetic deliveries whose durations depend on the courier and the distance."""
    rng = np.random.default_rng(7)
    couriers = rng.integers(0, _COURIER_COUNT, _DELIVERY_COUNT)
    pace = rng.normal(5, 1.2, _COURIER_COUNT).clip(2.5)
    distance = np.round(rng.uniform(0.5, 9, _DELIVERY_COUNT), 1)
    minutes = np.round(distance * pace[couriers] + rng.normal(6, 2, _DELIVERY_COUNT).clip(1), 1)
    pickup_times = _random_times(rng, start, now - timedelta(hours=3), _DELIVERY_COUNT)
    _write_csv(
        folder / "deliveries.csv",
        parcel_id=np.char.add("p", np.arange(_DELIVERY_COUNT).astype(str)),
        courier_id=np.char.add("k", couriers.astype(str)),
        distance_km=distance,
        picked_up_at=_format_times(pickup_times),
        delivered_at=_format_times(pickup_times + _to_timedelta(minutes * 60)),
        minutes=minutes,
    )


def _random_times(rng: np.random.Generator, start: datetime, end: datetime, count: int) -> Any:
    seconds = np.sort(rng.uniform(0, (end - start).total_seconds(), count))
    return np.datetime64(_to_naive(start), "s") + _to_timedelta(seconds)


def _to_timedelta(seconds: Any) -> Any:
    return seconds.astype(np.int64).astype("timedelta64[s]")


def _to_naive(timestamp: datetime) -> datetime:
    """Strips the time zone and microseconds from a UTC datetime for use with NumPy."""
    return timestamp.replace(tzinfo=None, microsecond=0)


def _format_times(timestamps: Any) -> Any:
    return np.char.add(np.datetime_as_string(timestamps, unit="s"), "Z")


def _write_csv(file: Path, **columns: Any) -> None:
    csv.write_csv(pa.table(columns), file)


SampleDataWriter = Callable[[Path, datetime, datetime], None]


@dataclass(frozen=True, slots=True)
class Starter:
    """A project template: its folder, training framework and sample data generator."""

    folder: str
    framework: str
    write_data: SampleDataWriter


STARTERS: Mapping[str, Starter] = {
    "classification": Starter("classification", "xgboost", write_orders_and_returns),
    "regression": Starter("regression", "xgboost", write_deliveries),
    "network": Starter("classification", "torch", write_orders_and_returns),
}


def create_project(folder: Path, template: str, now: datetime) -> str:
    """Creates a project from a template, with sample data up to ``now``. Returns its name.

    Raises BadInput for an unknown template or an invalid project name, Conflict if the folder is
    not empty.
    """
    starter = STARTERS.get(template)
    if starter is None:
        hint = did_you_mean(template, STARTERS, "templates")
        raise BadInput(f"template {template!r} not found", hint)
    name = project_name(folder)
    today = now.astimezone(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
    values = {
        "project": name,
        "framework": starter.framework,
        "start": (today - _HISTORY_SPAN).isoformat(),
        "validate": (today - _VALIDATION_OFFSET).isoformat(),
        "test": (today - _TEST_OFFSET).isoformat(),
        "end": (today - _END_OFFSET).isoformat(),
    }
    shutil.copytree(
        _TEMPLATES_DIR / starter.folder,
        folder,
        dirs_exist_ok=True,
        ignore=shutil.ignore_patterns("__pycache__*", ".*"),
        copy_function=shutil.copyfile,
    )
    for file in folder.rglob("*.*"):
        if not file.relative_to(folder).parts[0].startswith("."):
            file.write_text(Template(file.read_text("utf-8")).substitute(values), "utf-8")
    write_gitignore(folder, has_own_data=False)
    (folder / "data").mkdir()
    starter.write_data(folder / "data", today - _HISTORY_SPAN, now)
    return name


def project_name(folder: Path) -> str:
    """Derives a project name from its folder.

    Raises BadInput if the name is invalid, and Conflict if the folder is not empty.
    """
    name = folder.resolve().name.lower().replace("-", "_")
    if not _PROJECT_NAME_PATTERN.fullmatch(name):
        raise BadInput(
            f"{folder.name!r} is not a valid project name",
            "Use letters, digits and underscores, and start with a letter.",
        )
    if folder.exists() and any(entry.name not in _GIT_ENTRIES for entry in folder.iterdir()):
        raise Conflict(f"{folder} is not empty", "Choose a new folder.")
    return name
