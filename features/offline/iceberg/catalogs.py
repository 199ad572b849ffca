"""Opens external catalogs by their names in the PyIceberg configuration."""

from __future__ import annotations

import os
from functools import partial
from typing import Any

from pyiceberg.catalog import Catalog, load_catalog
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.utils.config import Config

from tondo.features.errors import NotFound
from tondo.features.system.s3_endpoint import s3_endpoint
from tondo.features.values.naming import did_you_mean

CATALOG_HINT = "Check the catalog in .pyiceberg.yaml, and the credentials in the environment."
_REQUEST_TIMEOUT_S = 30


class _RestCatalog(RestCatalog):  # type: ignore[misc]
    """A REST catalog with a request timeout. PyIceberg would wait forever."""

    def _create_session(self) -> Any:
        session = super()._create_session()
        session.request = partial(session.request, timeout=_REQUEST_TIMEOUT_S)
        return session


def open_named_catalog(name: str) -> Catalog:
    """Opens a configured catalog. Raises NotFound, suggesting similar names."""
    iceberg_config = Config()
    config = iceberg_config.get_catalog_config(name)
    if config is None:
        hint = did_you_mean(name, iceberg_config.get_known_catalogs(), "catalogs")
        raise NotFound(f"catalog {name} is not configured in PyIceberg", hint or CATALOG_HINT)
    settings = {**storage_properties(), **config}
    is_rest = str(settings.get("uri", "")).startswith("http") and "py-catalog-impl" not in settings
    if is_rest and str(settings.get("type", "rest")).lower() == "rest":
        return _RestCatalog(name, **settings)
    return load_catalog(name, **settings)


def storage_properties() -> dict[str, str]:
    """Returns the S3 region and endpoint, which PyIceberg does not look up itself."""
    properties = {"s3.region": os.environ.get("AWS_REGION"), "s3.endpoint": s3_endpoint()}
    return {name: value for name, value in properties.items() if value}
