"""The Python API for model versions."""

from __future__ import annotations

import os
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack

from tondo.app.client.arguments import (
    DurationLike,
    TimestampLike,
    VersionLike,
    Written,
    family_name,
    format_duration_arg,
    format_time_arg,
    format_version_arg,
    nest_format_options,
)
from tondo.app.client.calls import OperationClient
from tondo.app.client.display import Listing, as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.errors import BadInput
from tondo.app.models.service.export_names import suffix_warnings
from tondo.app.models.service.model_source import resolve_model_file
from tondo.features.findings.results import with_findings
from tondo.features.system.privacy import write_private_text

if TYPE_CHECKING:
    import pyarrow as pa

    from tondo.app.models import operations
    from tondo.app.models.results import (
        AliasAtTime,
        BatchPredictionResult,
        ComparedModelMetric,
        CompressionResult,
        ExportedModel,
        ImportedModel,
        ListedAliasMove,
        ListedModel,
        ModelDetails,
        ModelDifference,
        ModelLabels,
        ModelLineage,
        ModelPromotion,
        ModelPruningResult,
        ModelSearchHit,
        RebuiltModel,
    )
    from tondo.app.runs.results import TrainingResult
    from tondo.training.canvas import CanvasModel
else:
    operations = lazy_operations("tondo.app.models.operations")


class ModelMethods(OperationClient):
    """Model registry methods shared by ``Store`` and ``Remote``."""

    def models(self, family: str | CanvasModel | None = None) -> Listing[ListedModel]:
        """Lists model versions, optionally for one family."""
        return Listing(self._run_operation(operations.versions, family=family_name(family or "")))

    def search_models(
        self, *conditions: str, sort: str = "", limit: int = 50, after: str = ""
    ) -> Listing[ModelSearchHit]:
        """Returns the model versions that match all conditions.

        Args:
            conditions: Filters such as ``auc>0.7`` or ``team=eta``.
            sort: A metric to sort by, best first. The default is newest first.
            limit: The maximum number of results.
            after: The last ``FAMILY:VERSION`` of the previous page.
        """
        params = {"condition": [*conditions], "sort": sort, "limit": limit, "after": after}
        return Listing(self._run_operation(operations.search, **params))

    def model(self, reference: VersionLike) -> ModelDetails:
        """Returns a model version's details.

        Args:
            reference: ``FAMILY[:VERSION|@ALIAS]``. Defaults to the champion, or to the latest
                version if the family has no champion.
        """
        reference = format_version_arg(reference)
        return as_result(self._run_operation(operations.show, reference=reference))

    def compare_models(
        self, reference: VersionLike, other: VersionLike
    ) -> Listing[ComparedModelMetric]:
        """Returns the metrics of two model versions side by side."""
        reference, other = map(format_version_arg, (reference, other))
        return Listing(self._run_operation(operations.compare, reference=reference, other=other))

    def measure_difference(self, reference: VersionLike, other: VersionLike) -> ModelDifference:
        """Compares two versions' primary metric on the newer version's test rows.

        ``low`` and ``high`` bound the 95% interval of the difference. ``mayBeChance`` is true if
        the difference is not significant.
        """
        reference, other = map(format_version_arg, (reference, other))
        title = f"compare {reference}"
        return as_result(
            self._run_long_operation(operations.difference, title, reference=reference, other=other)
        )

    def lineage(self, reference: VersionLike) -> ModelLineage:
        """Returns a model version's inputs and the versions derived from it."""
        reference = format_version_arg(reference)
        return as_result(self._run_operation(operations.lineage, reference=reference))

    def label(self, reference: VersionLike, /, **labels: str | None) -> ModelLabels:
        """Updates a version's labels and returns the full set. Pass None to remove a label."""
        reference = format_version_arg(reference)
        return as_result(
            self._run_operation(operations.label, reference=reference, request={"labels": labels})
        )

    def promote(
        self,
        reference: VersionLike,
        alias: str = "champion",
        reason: str = "",
        *,
        force: bool = False,
    ) -> ModelPromotion:
        """Points an alias at a version, which updates deployments that follow the alias.

        The version is first checked against the one that it replaces. If its training did not
        compare them, this waits for a run that does. Raises Conflict if it is held.

        Args:
            reference: The version, as ``FAMILY:VERSION`` or as the result of ``train``.
            alias: The alias to move.
            reason: The reason, for the audit log.
            force: Promote without the check. Requires ``reason``.
        """
        version = self.model(reference)
        request = {"version": version["version"], "reason": reason, "force": force}
        return as_result(
            self._run_operation(
                operations.promote, family=version["family"], alias=alias, request=request
            )
        )

    def aliases(
        self, family: str | CanvasModel, at: str = ""
    ) -> Listing[ListedAliasMove | AliasAtTime]:
        """Returns a family's alias history, or the alias targets at the time ``at``."""
        return Listing(self._run_operation(operations.aliases, family=family_name(family), at=at))

    def predict_rows(
        self,
        reference: VersionLike,
        rows: Any = None,
        *,
        at: TimestampLike | None = None,
        time: str = "event_time",
        part: str = "",
        k: int | None = None,
        **written: Unpack[Written],
    ) -> pa.Table:
        """Runs batch prediction, using the feature values as of each row's ``time``.

        For a forecast, that is the time that the row is for, and ``made_at`` is added.
        For a two-tower model, set ``part`` to "query" or "item" to get that tower's embeddings.
        Without ``rows``, a model with ``Spine(every=…)`` scores all entities that are active
        ``at`` a time, which defaults to now, or to the end of older data.

        With ``k``, a model with ``candidates`` takes users, and returns a row for each of their
        best ``k`` items, with its ``rank`` from 1. Without ``rows``, ``k`` defaults to 10.
        """
        from tondo.app.client.arrow_tables import with_added_columns

        with self._scratch_directory() as folder:
            write = partial(
                self.write_predictions, reference, at=at, time=time, part=part, k=k, **written
            )
            return with_added_columns(
                rows, folder / "predicted.arrow", write, may_drop_rows=k is not None
            )

    def write_predictions(
        self, reference: VersionLike, rows: Any, out: str | Path, *, run: str = "", **options: Any
    ) -> BatchPredictionResult:
        """Runs batch prediction and writes the rows and their predictions to the file ``out``.

        Accepts the same options as ``predict_rows``.
        """
        reference = format_version_arg(reference)
        files, at = {} if rows is None else {"rows": rows}, options.pop("at", None)
        params: dict[str, Any] = {"reference": reference, "files": files}
        if options.get("k") is None:  # older servers reject this field, and at
            options.pop("k", None)
        params["request"] = {"run": run, **nest_format_options(options)}
        if at:
            params["request"]["at"] = format_time_arg(at)
        return as_result(
            self._run_long_operation(
                operations.predict_rows, f"predict {reference}", out=out, **params
            )
        )

    def write_report(
        self,
        reference: VersionLike,
        out: str | Path,
        *,
        false_alarm: float = 1.0,
        miss: float = 1.0,
    ) -> Path:
        """Writes a model version's HTML evaluation report to ``out``.

        ``false_alarm`` and ``miss`` are the costs of a false positive and a false negative. They
        determine the recommended decision threshold.
        """
        reference = format_version_arg(reference)
        params = {"false_alarm": false_alarm, "miss": miss}
        page = self._run_operation(operations.report, reference=reference, **params)
        write_private_text(Path(out), page)
        return Path(out)

    def rebuild(self, reference: VersionLike) -> RebuiltModel:
        """Retrains a version from its recorded inputs and checks that it is identical."""
        reference = format_version_arg(reference)
        return as_result(
            self._run_long_operation(
                operations.rebuild, f"rebuild {reference}", reference=reference
            )
        )

    def compress(
        self, reference: VersionLike, *, max_loss: float | None = None, register: bool = False
    ) -> CompressionResult:
        """Evaluates compressed variants of a model version and selects one."""
        reference = format_version_arg(reference)
        request = {"maxLoss": max_loss, "register": register}
        title = f"compress {reference}"
        return as_result(
            self._run_long_operation(
                operations.compress, title, reference=reference, request=request
            )
        )

    def import_model(
        self,
        family: str | CanvasModel,
        file: str | Path,
        *,
        project: str | Path | None = None,
        learned_until: TimestampLike | None = None,
        trust: Iterable[str] = (),
        promote: bool = False,
        fill: str = "",
        positive_class: str | int = "",
        classes: Iterable[str | int] = (),
        model_output: str = "",
    ) -> TrainingResult | ImportedModel:
        """Registers an external model file and evaluates it on the family's test rows.

        A file from ``export_model`` must be signed by a trusted key.

        Args:
            family: The model family to add the version to.
            file: The path of the model file.
            project: The directory with the family's code.
            learned_until: Timestamp of the newest training row. The model is compared with the
                champion only if it was not trained on the test rows.
            trust: Signing keys to trust, in addition to those in the settings.
            promote: Make the version champion if it passes the gates.
            fill: The value that an ONNX model receives for missing values.
            positive_class: The model class whose probability is returned, if ambiguous.
            classes: The family's classes in the model's order, if ambiguous.
            model_output: The output to serve, or one per prediction part, separated by commas.
        """
        _check_is_path(file)
        request: dict[str, Any] = {"promote": promote, "fill": str(fill), "trust": [*trust]}
        request["learnedUntil"] = format_time_arg(learned_until)
        if positive_class != "":  # older servers reject these fields
            request["positiveClass"] = str(positive_class)
        if not hasattr(classes, "__iter__"):
            raise BadInput(f"classes={classes!r} is not a list", "Pass a list of class names.")
        if names := [str(name) for name in classes]:
            request["classes"] = names
        if model_output:
            request["modelOutput"] = model_output
        operation = operations.import_model
        with resolve_model_file(file) as path:
            title, files = f"import {path.name}", {"file": path, "code": project}
            return as_result(
                self._run_long_operation(
                    operation, title, files=files, family=family_name(family), request=request
                )
            )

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

        reference = format_version_arg(reference)
        check_writable(Path(out))
        if features is None:
            result = self._run_long_operation(
                operations.export, "export", out=out, reference=reference
            )
        else:
            is_all = isinstance(features, str) and features == "all"
            result = self._run_long_operation(
                operations.export_with_features,
                "export",
                files={} if is_all else {"keys": features},
                out=out,
                reference=reference,
                request={},
            )
        return as_result(with_findings(result, suffix_warnings(Path(out))))

    def prune_models(
        self, *, keep: int = 10, older_than: DurationLike = "90d", dry_run: bool = False
    ) -> ModelPruningResult:
        """Deletes the packages of old, unused versions, but retains their metadata.

        Args:
            keep: The number of newest versions to retain in each family.
            older_than: The minimum age of a version to prune.
            dry_run: Only report what would be deleted.
        """
        params = {"keep": keep, "olderThan": format_duration_arg(older_than), "dryRun": dry_run}
        return as_result(self._run_operation(operations.prune_models, request=params))


def _check_is_path(file: object) -> None:
    if not isinstance(file, str | os.PathLike):
        raise BadInput(
            f"import_model expects a file path, not an object of type {type(file).__name__}",
            'Save the model with joblib.dump(model, "model.joblib"), and pass that path.',
        )
