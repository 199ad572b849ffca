"""The Python API for looking into trained versions and comparing them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tondo.app.client.arguments import (
    VersionLike,
    format_version_arg,
)
from tondo.app.client.display import Listing, to_frame
from tondo.app.client.summarized import ComparisonListing
from tondo.app.errors import Usage
from tondo.app.models.inspection.results import ROW_INDEX, ComparedRun
from tondo.app.models.registry import ModelMethods

if TYPE_CHECKING:
    import pandas as pd


class InspectionMethods(ModelMethods):
    """Methods of ``Store`` that take a run's result, its ID or its version."""

    def compare_runs(self, *runs: VersionLike) -> Listing[ComparedRun]:
        """Compares runs with the first one, on the test rows that all of them share.

        Each row has a run's changes, its metrics, and the 95% interval of the difference.

        Args:
            *runs: Results of ``train``, run IDs or versions. Their label must be the same.
        """
        if not runs:
            raise Usage("there are no runs to compare", "Pass them, as in compare_runs(a, b).")
        first, *others = map(self._version_of, runs)
        return ComparisonListing(self._compare_runs(first, others)["runs"])

    def importances(self, run: VersionLike) -> pd.DataFrame:
        """Returns each feature's permutation, SHAP and gain importance, most important first."""
        frame = to_frame(self._evaluation(self._version_of(run))["importances"]).set_index(
            "feature"
        )
        return frame.astype(dict.fromkeys(("permutation", "shap", "gain"), float))

    def segments(self, run: VersionLike) -> pd.DataFrame:
        """Returns the metrics of all test rows, of each segment, and of each of several labels."""
        evaluation = self._evaluation(self._version_of(run))
        return to_frame(
            {
                "segment": each["segment"],
                "rows": each["rows"],
                **each["metrics"],
                f"{evaluation['metric']}_margin": each["margin"],
            }
            for each in evaluation["segments"]
        ).set_index("segment")

    def partitions(self, run: VersionLike) -> pd.DataFrame:
        """Returns the model that each value of ``partition_by`` uses, with its rows and scores."""
        if not (parts := self._evaluation(self._version_of(run))["partitions"]):
            raise Usage("this model has no partitions", "Train it with partition_by.")
        return to_frame(parts).set_index("value")

    def test_predictions(self, run: VersionLike) -> pd.DataFrame:
        """Returns the test rows' time, keys, label and prediction, which give the run's metrics.

        If the version was refitted on all rows, the predictions are its held-out model's.
        """
        return self._read_test_rows(run, content="predictions")

    def test_explanations(self, run: VersionLike, limit: int = 200) -> pd.DataFrame:
        """Returns each feature's contribution for up to ``limit`` evenly spaced test rows.

        With ``base``, they add up to the prediction, in the unit that ``attrs["unit"]`` names.
        The index is that of ``test_predictions``.
        """
        frame = self._read_test_rows(run, content="explanations", limit=limit)
        return frame.set_index(ROW_INDEX).rename_axis(None)

    def test_inputs(self, run: VersionLike, *, held_out: bool = False) -> pd.DataFrame:
        """Returns the test rows as the matrix that ``fitted_model`` takes, with column names."""
        return self._read_test_rows(run, content="inputs", held_out=held_out)

    def fitted_model(self, run: VersionLike, *, held_out: bool = False) -> Any:
        """Returns an XGBoost or LightGBM booster, a PyTorch module or an ONNX Runtime session.

        With partitions, it returns a dict of boosters by value. The global one has the key None.

        Args:
            run: The result of ``train``, a run ID or a version.
            held_out: After ``refit="all"``, return the tested model instead of the registered one.
        """
        from tondo.app.models.registry import open_bundle
        from tondo.training.package import load_package
        from tondo.training.package.library_models import load_library_model

        with self._transport.scratch_directory() as folder:
            self.export_model(self._version_of(run), folder / "model.tondo")
            with open_bundle(folder / "model.tondo") as bundle:
                bundle.extract(folder)
            package = load_package(folder / "package", bundle.record["version"]["digest"])
            return load_library_model(package.held_out() if held_out else package)

    def _read_test_rows(self, run: VersionLike, **request: Any) -> pd.DataFrame:
        from tondo.app.client.arrow_tables import read_arrow

        with self._transport.scratch_directory() as folder:
            result = self._write_test_rows(self._version_of(run), folder / "rows.arrow", **request)
            frame = read_arrow(folder / "rows.arrow").to_pandas()
        if request["content"] == "explanations":
            frame.attrs["unit"] = result["unit"] or "prediction"
        return frame

    def _version_of(self, run: VersionLike) -> str:
        if not isinstance(reference := format_version_arg(run), str):
            raise Usage(
                f"expected a run, not a {type(run).__name__}",
                "Pass the result of train(), a run ID or a version, each as its own argument.",
            )
        if ":" in reference or "@" in reference:
            return reference
        return format_version_arg(self._show_run(reference))
