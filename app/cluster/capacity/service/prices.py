"""Loads node sizes and prices, with optional user overrides."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, Literal

import yaml
from pydantic import BaseModel, ConfigDict, Field, ValidationError

from tondo.app.catalog.validation import validate_model
from tondo.app.errors import BadInput
from tondo.app.installation.settings import CONFIG_DIR
from tondo.features.values.yaml_text import read_yaml_text, yaml_source

_DEFAULTS_FILE = CONFIG_DIR / "capacity" / "nodes.yaml"
_HOURS_PER_MONTH = 730
_FORMAT_HINT = "Use this format: nodes: {serving: {cpus: 16, memory_gb: 32, hour: 0.8}}"
NodeKind = Literal["head", "serving", "redis", "cassandra", "kafka"]
_Size = Annotated[float, Field(gt=0, allow_inf_nan=False)]
_Price = Annotated[float, Field(ge=0, allow_inf_nan=False)]


class NodeType(BaseModel):
    """A node's size and, if known, its hourly price."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    cpus: Annotated[int, Field(ge=2)]
    memory_gb: _Size
    disk_gb: _Size
    hour: _Price | None = None


class Prices(BaseModel):
    """Node sizes and prices by kind, plus the object storage price per GB-month."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    currency: str
    storage_gb_month: _Price | None
    nodes: Mapping[NodeKind, NodeType]

    def monthly_cost(self, kind: NodeKind, number: int, cpu_hour: float) -> float | None:
        """Returns the monthly cost of ``number`` nodes, or None if it is unknown.

        Falls back to the ``cpu_hour`` price if the node type has no price.
        """
        node = self.nodes[kind]
        hourly_price = node.hour if node.hour is not None else node.cpus * cpu_hour or None
        return None if hourly_price is None else number * hourly_price * _HOURS_PER_MONTH


def load_prices(file: Path | None = None) -> Prices:
    """Loads the default prices, with overrides from ``file``. Raises BadInput if invalid."""
    table = _read_price_file(_DEFAULTS_FILE)
    if file is not None:
        overrides, defaults = _read_price_file(file), table["nodes"]
        nodes = overrides.pop("nodes", None) or {}
        if not isinstance(nodes, dict):
            raise BadInput(f"{file}: nodes must be a mapping", _FORMAT_HINT)
        for kind, node in nodes.items():
            can_merge = isinstance(node, dict) and isinstance(defaults.get(kind), dict)
            defaults[kind] = {**defaults[kind], **node} if can_merge else node
        table |= overrides
    try:
        return validate_model(Prices, table)
    except ValidationError as error:
        detail = error.errors()[0]
        field_path = ".".join(str(part) for part in detail["loc"] if part != "[key]")
        raise BadInput(
            f"{file or _DEFAULTS_FILE}: {field_path}: {detail['msg']}", _FORMAT_HINT
        ) from None


def _read_price_file(file: Path) -> dict[str, Any]:
    try:
        table = read_yaml_text(yaml_source(file))
    except (yaml.YAMLError, UnicodeDecodeError) as error:
        raise BadInput(f"{file} is not valid YAML: {error}", _FORMAT_HINT) from None
    if not isinstance(table, dict):
        raise BadInput(f"{file} must contain a YAML mapping", _FORMAT_HINT)
    return table
