"""The Python API for model versions."""

from __future__ import annotations

import os
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack

from tondo.app.client.arguments import (
    Length,
    Moment,
    Written,
    length_text,
    split_written,
    time_text,
)
from tondo.app.client.calls import Calls
from tondo.app.client.display import Listing, as_result
from tondo.app.errors import BadInput
from tondo.app.models.service.given_model import model_file
from tondo.features.system.lazy import lazy_module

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
else:
    operations = lazy_module("tondo.app.models.operations")


class ModelMethods(Calls):
    """The methods of ``Store`` and ``Remote`` for model versions."""

    def models(self, family: str | None = None) -> Listing[ListedModel]:
        """Every model version, or those of a family."""
        return Listing(self._do(operations.versions, family=family or ""))

    def search_models(
        self, *conditions: str, sort: str = "", limit: int = 50, after: str = ""
    ) -> Listing[ModelSearchHit]:
        """The versions for which all conditions hold, such as ``auc>0.7`` or ``team=eta``.

        The newest come first, or the best by the metric ``sort``. ``after`` is the last version of
        the page before, as ``FAMILY:VERSION``.
        """
        about = {"condition": [*conditions], "sort": sort, "limit": limit, "after": after}
        return Listing(self._do(operations.search, **about))

    def model(self, reference: str) -> ModelDetails:
        """Everything about ``FAMILY[:VERSION|@ALIAS]``, by default the champion or the newest."""
        return as_result(self._do(operations.show, reference=reference))

    def compare_models(self, reference: str, other: str) -> Listing[ComparedModelMetric]:
        """The metrics of two versions side by side."""
        return Listing(self._do(operations.compare, reference=reference, other=other))

    def measure_difference(self, reference: str, other: str) -> ModelDifference:
        """The primary metric of both on the test rows of the newer one, and their difference.

        ``low`` and ``high`` are the ends of its 95 % interval; ``mayBeChance`` says that the two
        cannot be told apart.
        """
        title = f"compare {reference}"
        return as_result(self._work(operations.difference, title, reference=reference, other=other))

    def lineage(self, reference: str) -> ModelLineage:
        """What a version was made from, and which versions were made from it."""
        return as_result(self._do(operations.lineage, reference=reference))

    def label(self, reference: str, /, **labels: str | None) -> ModelLabels:
        """Sets labels of a version, or removes those that are None; returns all that it has."""
        return as_result(
            self._do(operations.label, reference=reference, request={"labels": labels})
        )

    def promote(
        self, reference: str, alias: str = "champion", reason: str = "", *, force: bool = False
    ) -> ModelPromotion:
        """Points an alias at ``FAMILY:VERSION``; deployments that follow the alias move too.

        A version that its gates held becomes champion only with ``force`` and a reason. One that
        was never compared with the champion is promoted with a warning, also found in ``remarks``.
        """
        version = self.model(reference)
        request = {"version": version["version"], "reason": reason, "force": force}
        return as_result(
            self._do(operations.promote, family=version["family"], alias=alias, request=request)
        )

    def aliases(self, family: str, at: str = "") -> Listing[ListedAliasMove | AliasAtTime]:
        """How the aliases of a family moved, or where each pointed ``at`` a time."""
        return Listing(self._do(operations.aliases, family=family, at=at))

    def predict_rows(
        self,
        reference: str,
        rows: Any,
        *,
        time: str = "event_time",
        part: str = "",
        **written: Unpack[Written],
    ) -> pa.Table:
        """Predicts rows with a model version, using the features as of each row's ``time``.

        For two towers, ``part`` (query or item) returns the vectors of one side instead.
        """
        from tondo.app.client.arrow_tables import with_added_columns

        with self._scratch() as folder:
            write = partial(self.write_predictions, reference, time=time, part=part, **written)
            return with_added_columns(rows, folder / "predicted.arrow", write)

    def write_predictions(
        self, reference: str, rows: Any, out: str | Path, *, run: str = "", **options: Any
    ) -> BatchPredictionResult:
        """Predicts rows as ``predict_rows`` does, and writes them with the features to a file."""
        about: dict[str, Any] = {"reference": reference, "files": {"rows": rows}}
        about["request"] = {"run": run, **split_written(options)}
        return as_result(
            self._work(operations.predict_rows, f"predict {reference}", out=out, **about)
        )

    def write_report(
        self, reference: str, out: str | Path, *, false_alarm: float = 1.0, miss: float = 1.0
    ) -> Path:
        """Writes the evaluation of a version as a page, which recommends a threshold by costs."""
        about = {"false_alarm": false_alarm, "miss": miss}
        page = self._do(operations.report, reference=reference, **about)
        Path(out).write_text(page, encoding="utf-8")
        return Path(out)

    def rebuild(self, reference: str) -> RebuiltModel:
        """Trains a version again from its recorded inputs; the result must be the same package."""
        return as_result(
            self._work(operations.rebuild, f"rebuild {reference}", reference=reference)
        )

    def compress(
        self, reference: str, *, max_loss: float | None = None, register: bool = False
    ) -> CompressionResult:
        """Compares cheaper variants of a version, and picks one."""
        request = {"maxLoss": max_loss, "register": register}
        title = f"compress {reference}"
        return as_result(
            self._work(operations.compress, title, reference=reference, request=request)
        )

    def import_model(
        self,
        family: str,
        file: str | Path,
        *,
        project: str | Path | None = None,
        learned_until: Moment | None = None,
        trust: Iterable[str] = (),
        promote: bool = False,
        fill: str = "",
        positive_class: str | int = "",
        classes: Iterable[str | int] = (),
        model_output: str = "",
    ) -> TrainingResult | ImportedModel:
        """Registers a model file from elsewhere, evaluated on the family's own test rows.

        It is only compared with the champion if it has not learned from these: ``learned_until`` is
        when the newest row happened that it learned from. ``fill`` is what an ONNX model reads in
        place of missing values. If names do not decide, ``positive_class`` is the model's class
        whose probability the family returns, and ``classes`` are the family's in the model's order.
        ``model_output`` names the output to serve, or with commas one for each part of the answer.

        A file of ``export_model`` is registered as it is, if it was signed with one of the keys in
        ``trust`` or in the settings.
        """
        _check_is_path(file)
        request: dict[str, Any] = {"promote": promote, "fill": str(fill), "trust": [*trust]}
        request["learnedUntil"] = time_text(learned_until)
        if positive_class != "":  # servers of earlier releases refuse these fields
            request["positiveClass"] = str(positive_class)
        if not hasattr(classes, "__iter__"):
            raise BadInput(f"classes={classes!r} is not a list", "List the names of the classes.")
        if names := [str(name) for name in classes]:
            request["classes"] = names
        if model_output:
            request["modelOutput"] = model_output
        work = operations.import_model
        with model_file(file) as path:
            title, files = f"import {path.name}", {"file": path, "code": project}
            return as_result(self._work(work, title, files=files, family=family, request=request))

    def export_model(self, reference: str, out: str | Path) -> ExportedModel:
        """Writes a version into one signed file, which another installation can import."""
        from tondo.features.offline.outputs import check_writable

        check_writable(Path(out))
        return as_result(self._work(operations.export, "export", out=out, reference=reference))

    def prune_models(
        self, *, keep: int = 10, older_than: Length = "90d", dry_run: bool = False
    ) -> ModelPruningResult:
        """Deletes the packages of old versions that nothing needs; their records stay.

        The newest ``keep`` of each family stay, too. With ``dry_run``, it only shows what would go.
        """
        about = {"keep": keep, "olderThan": length_text(older_than), "dryRun": dry_run}
        return as_result(self._do(operations.prune_models, request=about))


def _check_is_path(file: object) -> None:
    if not isinstance(file, str | os.PathLike):
        raise BadInput(
            f"import_model takes the path of a file, not an object of type {type(file).__name__}",
            'Save the model with joblib.dump(model, "model.joblib"), and pass that path.',
        )
