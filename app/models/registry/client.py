"""The Python API for model versions."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack

from tondo.app.client.arguments import (
    VersionLike,
)
from tondo.app.client.calls import Client
from tondo.app.client.display import as_result
from tondo.app.client.signatures import with_options_of
from tondo.app.errors import BadInput
from tondo.app.models.registry.service.export_names import suffix_warnings
from tondo.app.models.registry.service.model_source import resolve_model_file
from tondo.features.findings.results import with_findings
from tondo.features.system.privacy import write_private_text

if TYPE_CHECKING:
    from tondo.app.client.methods import (
        ImportModelOptions,
        PromoteOptions,
        ReportOptions,
    )
    from tondo.app.models.registry.results import (
        ExportedModel,
        ImportedModel,
        ModelLabels,
        ModelPromotion,
    )
    from tondo.app.models.runs import TrainingResult
    from tondo.training.canvas import CanvasModel


class ModelMethods(Client):
    """Model registry methods of ``Store``."""

    def label(self, reference: VersionLike, /, **labels: str | None) -> ModelLabels:
        """Updates a version's labels and returns the full set. Pass None to remove a label."""
        return as_result(self._label(reference, labels))

    @with_options_of("_promote")
    def promote(
        self,
        reference: VersionLike,
        alias: str = "champion",
        reason: str = "",
        **options: Unpack[PromoteOptions],
    ) -> ModelPromotion:
        """Points an alias at a version, which updates deployments that follow the alias.

        The version is first checked against the one that it replaces. If its training did not
        compare them, this waits for a run that does. Raises Conflict if it is held.

        Args:
            reference: The version, as ``FAMILY:VERSION`` or as the result of ``train``.
            alias: The alias to move.
            reason: The reason, for the audit log.
        """
        version = self.model(reference)
        return as_result(
            self._promote(version["family"], alias, version["version"], reason, **options)
        )

    @with_options_of("_report")
    def write_report(
        self, reference: VersionLike, out: str | Path, **costs: Unpack[ReportOptions]
    ) -> Path:
        """Writes a version's evaluation report. The costs determine its decision threshold.

        Args:
            out: The HTML file to write.
        """
        write_private_text(Path(out), self._report(reference, **costs))
        return Path(out)

    @with_options_of("_import_model")
    def import_model(
        self, family: str | CanvasModel, file: str | Path, **options: Unpack[ImportModelOptions]
    ) -> TrainingResult | ImportedModel:
        """Registers an external model file and evaluates it on the family's test rows.

        A file from ``export_model`` must be signed by a trusted key.

        Args:
            family: The model family to add the version to.
            file: The path of the model file.
        """
        _check_is_path(file)
        with resolve_model_file(file) as path:
            return as_result(self._import_model(family, path, **options))

    def export_model(
        self, reference: VersionLike, out: str | Path, *, features: Any = None
    ) -> ExportedModel:
        """Exports a model version as a signed file that another installation can import.

        Args:
            reference: The version, such as ``shop.returns:3`` or ``shop.returns@champion``.
            out: The file to write.
            features: ``"all"``, or a table or file of entity keys. The file then includes their
                online features, so that ``tondo.load`` and ``tondo serve`` can predict from it.
        """
        from tondo.features.offline.outputs import check_writable

        check_writable(Path(out))
        if features is None:
            result = self._export(reference, out)
        else:
            is_all = isinstance(features, str) and features == "all"
            result = self._export_with_features(reference, None if is_all else features, out)
        return as_result(with_findings(result, suffix_warnings(Path(out))))


def _check_is_path(file: object) -> None:
    if not isinstance(file, str | os.PathLike):
        raise BadInput(
            f"import_model expects a file path, not an object of type {type(file).__name__}",
            'Save the model with joblib.dump(model, "model.joblib"), and pass that path.',
        )
