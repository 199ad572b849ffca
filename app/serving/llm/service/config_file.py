"""Reads the gateway's configuration file."""

from __future__ import annotations

from pathlib import Path

import yaml

from tondo.app.errors import NotFound, SettingsError
from tondo.features.values.yaml_text import read_yaml_text, yaml_source
from tondo.genai_gateway.config import GatewayConfig, read_config
from tondo.genai_gateway.errors import ConfigurationError


def load_config(path: Path) -> GatewayConfig:
    """Loads the gateway configuration. Raises NotFound if missing or SettingsError if invalid."""
    try:
        data = read_yaml_text(yaml_source(path))
        return read_config(data)
    except FileNotFoundError:
        raise NotFound(
            f"gateway configuration {path} not found", "Run `tondo llm init` to create it."
        ) from None
    except (ConfigurationError, yaml.YAMLError) as error:
        message = error.what if isinstance(error, ConfigurationError) else str(error)
        raise SettingsError(f"{path}: {message}", getattr(error, "hint", "")) from None
