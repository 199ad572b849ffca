"""Fetches the base model of a fine-tuning, as a server would, and identifies its weights."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from tondo.app.errors import BadInput
from tondo.genai_gateway.hosting.sources import HUB_NAME_PATTERN, find_source
from tondo.genai_gateway.hosting.spec import HostingError
from tondo.training.progress import Progress, ProgressReporter


class BaseModel(NamedTuple):
    """A folder or a name with its commit, and the digest of the model's files."""

    name: str
    digest: str


def fetch_base_model(name: str, project: Path, report: ProgressReporter) -> BaseModel:
    """Downloads and verifies a model, unless it is a folder. Raises BadInput."""

    def report_bytes(step: str, done: int, total: int) -> None:
        report(Progress(step, done, total))

    folder = project / Path(name).expanduser()
    if folder.exists() or not HUB_NAME_PATTERN.fullmatch(name):
        name = str(folder.resolve())
    try:
        source = find_source(name, accepts_gguf=False)
        source.fetch(report_bytes)
        pinned_name = "@".join(filter(None, (source.location, source.commit)))
        return BaseModel(pinned_name, source.digest(report_bytes))
    except HostingError as error:
        raise BadInput(error.what, error.hint) from error


def check_base_unchanged(base: BaseModel) -> None:
    """Raises BadInput if the base is a folder that now holds another model."""
    if base.name.startswith("/") and fetch_base_model(base.name, Path(), lambda _: None) != base:
        raise BadInput(
            f"its base model in {base.name} has changed since its training began",
            "Keep each base model in a folder of its own.",
        )
