"""Gives models that are applied as objects the definition and code that their files would have."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from tondo.app.catalog.resources import Resource
from tondo.app.projects.apply.service.loading.model_names import check_model_names
from tondo.app.projects.apply.service.loading.paths import load_model, with_model_code
from tondo.app.projects.apply.service.writing import project_files
from tondo.features.system.project_folders import model_files
from tondo.training.canvas import CanvasModel
from tondo.training.checkout import Checkout
from tondo.training.writing.folder import write_files


def with_written_code(
    resources: Sequence[Resource], models: Sequence[CanvasModel]
) -> Iterator[Resource]:
    """Yields the resources. Each family gets the code of the project that is written for it."""
    check_model_names(models, resources)
    models_by_address = {f"ModelFamily/{each.family}": each for each in models}
    for resource in resources:
        if (model := models_by_address.get(resource.address)) is None:
            yield resource
            continue
        with TemporaryDirectory() as folder:
            write_files(Path(folder), project_files(resource.project, [model], deployments=False))
            (file,) = model_files(Path(folder).resolve())
            model = load_model(file, may_be_stored=False)
            yield with_model_code(resource, model, file, lambda _: Checkout())
