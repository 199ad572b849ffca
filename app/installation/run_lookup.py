"""Looks up training runs by name or model version."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import orjson

from tondo.app.catalog.model_versions import find_version
from tondo.app.catalog.resources import StoredResource
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.features.values.naming import did_you_mean

REQUEST_FILE = "asked.json"
"""The name of the file that stores a run's training request."""


def requested_family(folder: Path) -> str | None:
    """Returns the model family from a run folder's request file, or None if it is unreadable."""
    try:
        return str(orjson.loads((folder / REQUEST_FILE).read_bytes())["family"])
    except OSError, ValueError, KeyError, TypeError:
        return None


def find_stored_run(platform: MetadataStores, reference: str) -> StoredResource:
    """Finds a run by name, unique name suffix, or the model version that it produced.

    Versions have the form ``FAMILY[:VERSION|@ALIAS]``. Raises NotFound if no run matches.
    """
    with platform.catalog() as catalog:
        if (run := catalog.find("Run", reference)) is not None:
            return run
        runs = {run.resource.name: run for run in catalog.list("Run")}
    names = [name for name in runs if reference and name.endswith(reference)]
    if len(names) != 1:
        with suppress(BadInput, NotFound), platform.gallery() as registry:
            names = [find_version(registry, reference).lineage.run_id]
    name = names[0] if len(names) == 1 else reference
    if name not in runs:
        raise NotFound(f"run {reference!r} not found", did_you_mean(reference, runs, "runs"))
    return runs[name]
