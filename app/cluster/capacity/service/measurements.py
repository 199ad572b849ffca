"""Loads the benchmark results that capacity plans are based on."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson

from tondo.app.cluster.capacity.results import BenchmarkValue
from tondo.app.errors import BadInput
from tondo.app.installation.settings import CONFIG_DIR

_DEFAULTS_FILE = CONFIG_DIR / "capacity" / "measured.json"
STEADY_RATE = "steady.requests_per_s_per_replica"
_REPORT_HINT = "Create a report with tondo bench NAME --json FILE."


@dataclass(slots=True)
class Measurements:
    """Measured values by name, such as ``serving.cpu_us_per_prediction``.

    ``used`` records the measurements that were read.
    """

    figures: Mapping[str, BenchmarkValue]
    used: dict[str, BenchmarkValue] = field(default_factory=dict)

    def __getitem__(self, name: str) -> float:
        """Returns a measurement's value and marks it as used."""
        measurement = self.used[name] = self.figures[name]
        return measurement.value


def load_measurements(file: Path | None = None) -> Measurements:
    """Loads the built-in benchmark results, with overrides from ``file``.

    Raises BadInput if the file is not a ``tondo bench`` report.
    """
    defaults: dict[str, BenchmarkValue] = {}
    for report in orjson.loads(_DEFAULTS_FILE.read_bytes()):
        defaults |= _extract_measurements(report, f"benchmark of {report['date']}")
    if file is None:
        return Measurements(defaults)
    overrides: dict[str, BenchmarkValue] = {}
    for report in _read_reports(file):
        overrides |= _extract_measurements(report, file.name)
        if report.get("name") == "steady" and STEADY_RATE not in overrides:
            raise BadInput(
                f"{file} has no steady rate, because no rate held the latency limits",
                "Measure on a quiet machine: tondo bench steady --json steady.json",
            )
    common_names = overrides.keys() & defaults.keys()
    if not common_names:
        benchmarks = ", ".join(sorted({name.partition(".")[0] for name in defaults}))
        raise BadInput(
            f"{file} contains no usable measurements",
            f"Pass a report from one of these benchmarks: {benchmarks}.",
        )
    return Measurements(defaults | {name: overrides[name] for name in common_names})


def _read_reports(file: Path) -> list[Mapping[str, Any]]:
    try:
        content = orjson.loads(file.read_bytes())
    except ValueError as error:
        raise BadInput(f"{file} is not valid JSON: {error}", _REPORT_HINT) from None
    reports = content if isinstance(content, list) else [content]
    for report in reports:
        if not isinstance(report, dict) or not isinstance(report.get("values"), dict):
            raise BadInput(f"{file} is not a benchmark report", _REPORT_HINT)
    return reports


def _extract_measurements(report: Mapping[str, Any], source: str) -> dict[str, BenchmarkValue]:
    """Extracts a report's positive numbers, skipping unmeasured (null) values."""
    return {
        name: BenchmarkValue(name, float(value), source)
        for name, value in _flatten(report["values"], str(report.get("name")))
        if isinstance(value, int | float) and not isinstance(value, bool) and value > 0
    }


def _flatten(values: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, Any]]:
    for key, value in values.items():
        name = f"{prefix}.{key}"
        if isinstance(value, dict):
            yield from _flatten(value, name)
        else:
            yield name, value
