"""Generates the Prometheus scrape configuration, alert rules and Grafana dashboard."""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Mapping
from functools import cache
from itertools import count
from pathlib import Path
from typing import Any, TypedDict
from urllib.parse import urlsplit

import orjson
import yaml

from tondo.app.installation.settings import CONFIG_DIR, Settings
from tondo.app.installation.stores.installation import Installation
from tondo.features.values.yaml_text import read_foreign_yaml

_TEMPLATE_DIR = CONFIG_DIR / "monitoring"
_METRIC_PREFIX = "ray_"
_RULES_FILENAME = "tondo.rules.yaml"
_DATASOURCE = {"type": "prometheus", "uid": "${prometheus}"}
_PANEL_WIDTH, _PANEL_HEIGHT = 8, 7
"""Panel size in Grafana grid units. The grid is 24 units wide."""
_GRAFANA_PORT = 3000


class MetricDescription(TypedDict):
    """An entry of ``metrics.yaml``: the labels to group by, the unit and the title."""

    by: list[str]
    unit: str
    says: str


def export(platform: Installation, folder: Path) -> list[Path]:
    """Writes the Prometheus and Grafana files to ``folder`` and returns their paths."""
    folder.mkdir(parents=True, exist_ok=True)
    prometheus_path, rules_path = folder / "prometheus.yaml", folder / _RULES_FILENAME
    dashboard_path = folder / "tondo-dashboard.json"
    prometheus_path.write_text(yaml.safe_dump(_prometheus_config(platform), sort_keys=False))
    shutil.copyfile(_TEMPLATE_DIR / "rules.yaml", rules_path)
    dashboard_path.write_bytes(
        orjson.dumps(_build_dashboard(load_metric_descriptions()), option=orjson.OPT_INDENT_2)
    )
    return [
        prometheus_path,
        rules_path,
        dashboard_path,
        *_export_grafana(platform, folder.resolve()),
    ]


@cache
def load_metric_descriptions() -> Mapping[str, Mapping[str, MetricDescription]]:
    """Returns the metric descriptions from ``metrics.yaml``, keyed by group and metric name."""
    groups: Mapping[str, Mapping[str, MetricDescription]] = read_foreign_yaml(
        (_TEMPLATE_DIR / "metrics.yaml").read_text()
    )
    return groups


def _prometheus_config(platform: Installation) -> dict[str, Any]:
    """Returns the Prometheus configuration, which finds nodes through Ray's discovery file."""
    settings = platform.settings
    discovery_file = platform.ray_folder / "prom_metrics_service_discovery.json"
    haproxy_address = f"127.0.0.1:{settings.serving.haproxy_metrics_port}"
    return {
        "global": {"scrape_interval": "15s"},
        "rule_files": [_RULES_FILENAME],
        "scrape_configs": [
            {"job_name": "tondo", "file_sd_configs": [{"files": [str(discovery_file)]}]},
            {"job_name": "tondo-haproxy", "static_configs": [{"targets": [haproxy_address]}]},
        ],
    }


def _build_dashboard(groups: Mapping[str, Mapping[str, MetricDescription]]) -> dict[str, Any]:
    source = {"name": "prometheus", "type": "datasource", "query": "prometheus"}
    return {
        "uid": "tondo",
        "title": "Tondo",
        "tags": ["tondo"],
        "timezone": "utc",
        "refresh": "30s",
        "time": {"from": "now-3h", "to": "now"},
        "schemaVersion": 39,
        "templating": {"list": [source]},
        "panels": list(_build_panels(groups)),
    }


def _build_panels(
    groups: Mapping[str, Mapping[str, MetricDescription]],
) -> Iterator[dict[str, Any]]:
    panel_ids, y_offset = count(1), 0
    for group, metrics in groups.items():
        row = {"x": 0, "y": y_offset, "w": 24, "h": 1}
        yield {"id": next(panel_ids), "type": "row", "title": group, "gridPos": row, "panels": []}
        y_offset += 1
        for index, (name, metric) in enumerate(metrics.items()):
            line, column = divmod(index, 24 // _PANEL_WIDTH)
            position = {
                "x": column * _PANEL_WIDTH,
                "y": y_offset + line * _PANEL_HEIGHT,
                "w": _PANEL_WIDTH,
                "h": _PANEL_HEIGHT,
            }
            yield {
                "id": next(panel_ids),
                "type": "timeseries",
                "title": metric["says"],
                "description": f"{_METRIC_PREFIX}{name}",
                "datasource": _DATASOURCE,
                "gridPos": position,
                "fieldConfig": {"defaults": {"unit": metric["unit"], "min": 0}, "overrides": []},
                "targets": [
                    {"refId": ref_id, "expr": query, "legendFormat": legend}
                    for ref_id, query, legend in _panel_queries(name, metric["by"])
                ],
            }
        y_offset += -(-len(metrics) // (24 // _PANEL_WIDTH)) * _PANEL_HEIGHT


def _panel_queries(name: str, labels: list[str]) -> Iterator[tuple[str, str, str]]:
    """Yields the id, PromQL expression and legend for each query in a panel."""
    group_by, legend = ", ".join(labels), " ".join(f"{{{{{label}}}}}" for label in labels)
    metric = f"{_METRIC_PREFIX}{name}"
    if name.endswith("_total"):
        yield "A", f"sum by ({group_by}) (rate({metric}[$__rate_interval]))", legend or "all"
    elif name.endswith("_ms"):
        bucket_labels = ", ".join(["le", *labels])
        rate_query = f"sum by ({bucket_labels}) (rate({metric}_bucket[$__rate_interval]))"
        for ref_id, quantile in (("A", 0.5), ("B", 0.95), ("C", 0.99)):
            query = f"histogram_quantile({quantile}, {rate_query})"
            yield ref_id, query, f"p{quantile * 100:.0f} {legend}".strip()
    else:
        yield "A", f"max by ({group_by}) ({metric})", legend or "all"


def _export_grafana(platform: Installation, folder: Path) -> list[Path]:
    """Writes a Grafana configuration that provisions the Tondo and Ray dashboards.

    ``folder`` must be absolute and contain the Tondo dashboard.
    """
    provisioning_dir = folder / "provisioning"
    ray_dashboard_dir = (
        platform.ray_folder / "session_latest" / "metrics" / "grafana" / "dashboards"
    )
    providers = [
        _dashboard_provider("Tondo", folder),
        _dashboard_provider("Ray", ray_dashboard_dir),
    ]
    datasource = {
        "name": "Prometheus",  # Ray's dashboards expect this name
        "type": "prometheus",
        "access": "proxy",
        "url": platform.settings.metrics.prometheus_url,
        "isDefault": True,
    }
    files = {
        folder / "grafana.ini": _grafana_settings(platform.settings, provisioning_dir),
        provisioning_dir / "datasources" / "tondo.yaml": _provisioning_yaml(
            "datasources", [datasource]
        ),
        provisioning_dir / "dashboards" / "tondo.yaml": _provisioning_yaml("providers", providers),
    }
    for path, text in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    return list(files)


def _grafana_settings(settings: Settings, provisioning_dir: Path) -> str:
    """Returns the contents of ``grafana.ini``.

    The Ray dashboard embeds the charts, which requires anonymous access, so Grafana listens on
    loopback only.
    """
    port = urlsplit(settings.metrics.grafana_url).port or _GRAFANA_PORT
    return f"""[server]
http_addr = 127.0.0.1
http_port = {port}

[security]
allow_embedding = true

[auth.anonymous]
enabled = true
org_role = Viewer

[paths]
provisioning = {provisioning_dir}
"""


def _dashboard_provider(name: str, folder: Path) -> dict[str, Any]:
    return {"name": name, "folder": name, "type": "file", "options": {"path": str(folder)}}


def _provisioning_yaml(name: str, entries: list[dict[str, Any]]) -> str:
    return yaml.safe_dump({"apiVersion": 1, name: entries}, sort_keys=False)
