"""Renders a version's evaluation data as HTML."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Final

import jinja2

from tondo.features.findings.results import read_findings
from tondo.features.values.timestamps import from_epoch_micros
from tondo.training.evaluation_page.drawing import describe_metric, learning_charts, output_charts
from tondo.training.evaluation_page.numbers import check_format, sort_by_importance
from tondo.training.evaluation_page.results import FeatureImportance, PageNumbers
from tondo.training.evaluation_page.thresholds import (
    Costs,
    best_thresholds_by_ratio,
    threshold_table,
)
from tondo.training.gallery import ModelVersion
from tondo.training.gates.import_leakage import CUTOFF_KEY, IMPORTED_KEY
from tondo.training.splits import SPLIT_END_SETTINGS

_OUTPUT_TITLES = {"class": "Class", "target": "Value", "quantile": "Quantile"}


def render(page_data: PageNumbers, version: ModelVersion, costs: Costs | None = None) -> str:
    """Renders a version's evaluation page. Raises DamagedData for an unknown data format."""
    check_format(page_data, version.name)
    costs, points, threshold_target = costs or Costs(), page_data.get("points"), ""
    if targets := page_data.get("probabilities"):
        points, threshold_target = targets[0]["points"], targets[0]["name"]
    title = describe_metric(page_data["metric"])[0]
    page = {
        **page_data,
        "remarks": [*map(str, read_findings(page_data))],
        "version": version,
        "metric_title": title,
        "primary": version.primary,
        "metric_rows": _metric_rows(page_data),
        "charts": list(output_charts(page_data)),
        "learning": list(learning_charts(page_data)),
        "costs": costs,
        "threshold_target": threshold_target,
        "thresholds": threshold_table(points, costs) if points else [],
        "ratios": best_thresholds_by_ratio(points) if points else [],
        "segments": _segment_rows(page_data),
        "about": _lineage_fields(page_data, version),
        "imported": version.lineage.parameters.get(IMPORTED_KEY, ""),
        "learned_until": version.lineage.parameters.get(CUTOFF_KEY, ""),
        **_per_output_context(page_data),
        **_feature_context(page_data["features"]),
    }
    return load_template(Path(__file__).with_name("page.html")).render(page)


@cache
def load_template(path: Path) -> jinja2.Template:
    """Loads a Jinja template, which may extend ``frame.html`` and import ``chart.html``."""
    loader = jinja2.FileSystemLoader([path.parent, Path(__file__).parent])
    environment = jinja2.Environment(
        loader=loader, autoescape=True, trim_blocks=True, lstrip_blocks=True
    )
    environment.filters.update(
        short=_format_number, rough=_format_rounded, percent=_format_percent,
        threshold=_format_threshold, count=_format_count, of=_bar_length,
        sentence=_add_period,
    )  # fmt: skip
    return environment.get_template(path.name)


def _metric_rows(page_data: PageNumbers) -> list[dict[str, object]]:
    """Returns one table row per metric, with the primary metric first."""
    rows: dict[str, dict[str, object]] = {}
    for name, split, segment, value in page_data["metrics"]:
        if not segment:
            title, description = describe_metric(name)
            rows.setdefault(name, {"name": name, "title": title, "meaning": description})[split] = (
                value
            )
    defaults = {"test": None, "validate": None, "train": None}
    return [
        {**defaults, **row}
        for row in sorted(rows.values(), key=lambda r: r["name"] != page_data["metric"])
    ]


def _per_output_context(page_data: PageNumbers) -> dict[str, object]:
    """Returns the template context for per-class, per-target or per-quantile metrics."""
    rows_by_output: dict[str, dict[str, object]] = {}
    title = ""
    for name, _, segment, value in page_data["metrics"]:
        kind, _, output = segment.partition("=")
        if kind in _OUTPUT_TITLES and segment not in page_data["segments"]:
            title = "Output" if "kinds" in page_data["answer"] else _OUTPUT_TITLES[kind]
            rows_by_output.setdefault(output, {})[name] = value
    metrics = list(dict.fromkeys(name for row in rows_by_output.values() for name in row))
    return {"parts": rows_by_output, "part_title": title, "part_metrics": metrics}


def _segment_rows(page_data: PageNumbers) -> list[dict[str, object]]:
    """Returns one table row per test segment, with its size and metrics."""
    segments = {name: {"name": name, **size} for name, size in page_data["segments"].items()}
    for name, _, segment, value in page_data["metrics"]:
        if segment in segments:
            segments[segment][name] = value
    return list(segments.values())


def _feature_context(features: Sequence[FeatureImportance]) -> dict[str, object]:
    """Returns the template context for the features, most important first."""
    keys: Final = ("permutation", "shap", "gain")
    max_by_key = {key: max((row[key] or 0.0 for row in features), default=0.0) for key in keys}
    return {
        "features": sort_by_importance(features),
        "most": max_by_key,
        "has_shap": any(row["shap"] is not None for row in features),
    }


def _lineage_fields(page_data: PageNumbers, version: ModelVersion) -> dict[str, str]:
    lineage = version.lineage
    created_at = from_epoch_micros(version.created_at)
    periods = {
        f"{name} rows": f"{page_data['rows'].get(name, 0):,}"
        + (f", {start} to {end}" if start else "")
        for name, (start, end) in page_data["periods"].items()
    }
    fields = {
        "created": f"{created_at:%Y-%m-%d %H:%M} UTC",
        "owner": version.owner,
        "feature service": version.service,
        "framework": version.framework,
        **periods,
        "parameters": ", ".join(
            f"{k} {v}" for k, v in lineage.parameters.items() if k not in SPLIT_END_SETTINGS
        ),
        "run": lineage.run_id,
        "commit": f"{lineage.commit}{' with uncommitted changes' if lineage.dirty else ''}"
        if lineage.commit
        else "",
        "training set": lineage.training_set,
        "package": version.digest,
    }
    return {name: value for name, value in fields.items() if value}


def _format_number(value: float | None) -> str:
    """Formats a number with about four significant digits."""
    if value is None:
        return "–"
    if value and abs(value) < 0.0005:
        return f"{value:.1e}"
    size = abs(value)
    digits = 4 if size < 1 else 3 if size < 10 else 2 if size < 100 else 1 if size < 1_000 else 0
    return f"{value:,.{digits}f}"


def _format_rounded(value: float | None) -> str:
    """Formats a number with three significant digits and at most four decimal places."""
    if value is None:
        return "–"
    return f"{float(f'{round(value, 4):.3g}') + 0.0:,.10g}"


def _format_percent(value: float | None) -> str:
    if value is None:
        return "–"
    return f"{value * 100:.{0 if value >= 0.1 or value == 0 else 1}f}%"


def _format_threshold(value: float | None) -> str:
    return "never" if value is None else f"{value * 100:.3g}%"


def _format_count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def _bar_length(value: float | None, maximum: float) -> float:
    """Returns a bar's length as a percentage of the longest bar."""
    return round(100 * max(0.0, value or 0.0) / maximum, 1) if maximum > 0 else 0.0


def _add_period(text: str) -> str:
    """Adds a final period. Does not capitalize, because metric names are lower case."""
    return text if text.endswith((".", "!", "?")) else f"{text}."
