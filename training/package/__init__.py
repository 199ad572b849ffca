"""Model packages, and the runtimes that load them."""

from tondo.training.package.baseline import Baseline, Bins, bins_of
from tondo.training.package.columns import (
    MatrixColumn,
    compile_rows,
    compile_table,
    input_names,
    matrix_columns,
    narrowed,
)
from tondo.training.package.content import PackageContent
from tondo.training.package.digest import file_digest, tree_digest
from tondo.training.package.manifest import Manifest, Parity
from tondo.training.package.package import Package, load_package
from tondo.training.package.runtimes import Runtime, open_runtime, preload_runtime
from tondo.training.package.validation import Validation, validate_in_child
from tondo.training.package.writer import write_package

__all__ = [
    "Baseline",
    "Bins",
    "Manifest",
    "MatrixColumn",
    "Package",
    "PackageContent",
    "Parity",
    "Runtime",
    "Validation",
    "bins_of",
    "compile_rows",
    "compile_table",
    "file_digest",
    "input_names",
    "load_package",
    "matrix_columns",
    "narrowed",
    "open_runtime",
    "preload_runtime",
    "tree_digest",
    "validate_in_child",
    "write_package",
]
