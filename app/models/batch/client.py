"""The Python API for batch predictions."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack

from tondo.app.client.arguments import VersionLike
from tondo.app.client.calls import Client
from tondo.app.client.display import as_result
from tondo.app.client.signatures import with_options_of
from tondo.features.values.naming import names_lake_table

if TYPE_CHECKING:
    import pyarrow as pa

    from tondo.app.client.methods import PredictToFileOptions
    from tondo.app.models.batch.results import BatchPredictionResult


class BatchMethods(Client):
    """Batch prediction methods of ``Store``."""

    @with_options_of("_predict_to_file")
    def write_predictions(
        self,
        reference: VersionLike,
        rows: Any,
        out: str | Path,
        **options: Unpack[PredictToFileOptions],
    ) -> BatchPredictionResult:
        """Writes batch predictions, using the feature values as of each row's ``time``.

        A table gets only the rows that it has no prediction for, so a retry changes nothing.

        Args:
            reference: A model version, or the name of a chain.
            rows: A file, a frame or `lake.TABLE`. With None, all known entities are scored.
            out: A file, or `lake.TABLE`.
        """
        table = {"table": rows} if _is_table(rows) else {}
        rows, options = None if table else rows, {**options, **table}  # type: ignore[typeddict-item]
        if _is_table(out):
            return as_result(self._predict_to_table(reference, rows, str(out), **options))
        return as_result(self._predict_to_file(reference, rows, out, **options))

    @with_options_of("_predict_to_file")
    def predict_rows(
        self, reference: VersionLike, rows: Any = None, **options: Unpack[PredictToFileOptions]
    ) -> pa.Table:
        """Runs batch prediction, using the feature values as of each row's ``time``.

        For a forecast, that is the time that the row is for, and ``made_at`` is added.

        Args:
            rows: A file, a frame or `lake.TABLE`. Without it, all known entities are scored.
        """
        from tondo.app.client.arrow_tables import with_added_columns

        with self._transport.scratch_directory() as folder:
            return with_added_columns(
                rows,
                folder / "predicted.arrow",
                partial(self.write_predictions, reference, **options),
                may_drop_rows=any(options.get(name) for name in ("k", "since", "until")),
            )


def _is_table(value: object) -> bool:
    return isinstance(value, str | Path) and names_lake_table(str(value))
