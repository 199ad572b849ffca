"""Reads a user's files as tables whose columns have types, and describes the columns."""

from __future__ import annotations

import itertools
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import BadInput
from tondo.features.dtypes import DType
from tondo.features.reading.column import BadColumn
from tondo.features.reading.files import COMPRESSED, KINDS, DataFile, data_files
from tondo.features.reading.format import Format
from tondo.features.reading.names import plain
from tondo.features.reading.preview import preview
from tondo.features.reading.table import TypedRows

MOST_ROWS = 500_000
"""The rows of a table that are looked at; its other rows are loaded all the same."""
SERIES = "series"
"""The key column of a table that has only one series."""
_NO_ZONE = "has no time zone"


@dataclass(frozen=True)
class Column:
    """A column of a table, under the name that definitions use."""

    name: str
    dtype: DType
    values: pa.Array

    @cached_property
    def distinct(self) -> int:
        """The number of different values."""
        return int(pc.count_distinct(self.values, mode="only_valid").as_py())

    @property
    def known(self) -> int:
        """The number of values that are not null."""
        return int(len(self.values) - self.values.null_count)

    @property
    def is_unique(self) -> bool:
        """Whether every row has a value of its own."""
        return bool(self.distinct == len(self.values) > 0)

    @property
    def is_key(self) -> bool:
        """Whether it can be the key of an entity."""
        return self.dtype in ("str", "int")

    @cached_property
    def times(self) -> np.ndarray[tuple[int], np.dtype[np.int64]]:
        """The values of a time in UTC µs, without nulls."""
        return np.asarray(self.values.drop_null().cast(pa.int64()))


@dataclass(frozen=True, slots=True)
class Table:
    """A table of a project, from a file or a folder of files.

    ``left_out`` has the columns that cannot be read, with the reasons. ``zone`` was assumed for
    times without one.
    """

    name: str
    path: Path
    columns: Mapping[str, Column]
    left_out: Mapping[str, str]
    format: Format
    zone: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)
    notes: Sequence[str] = ()

    @property
    def rows(self) -> int:
        """The number of rows that were read."""
        return max((len(column.values) for column in self.columns.values()), default=0)

    def schema(self) -> dict[str, DType]:
        """The columns with their types."""
        return {name: column.dtype for name, column in self.columns.items()}

    def copy_to(self, folder: Path) -> None:
        """Copies the table's files into a project's data folder, where ``deploy`` finds them."""
        if self.path.is_dir():
            shutil.copytree(self.path, folder / self.name)
        else:
            shutil.copyfile(self.path, folder / f"{self.name}{''.join(self.path.suffixes)}")

    def as_one_series(self) -> Table:
        """The table with a column that has the same text in all rows.

        The history of an entity needs its key.
        """
        same = Column(SERIES, "str", pa.array([SERIES] * self.rows))
        return replace(self, columns={SERIES: same, **self.columns})


def read_tables(
    paths: Iterable[Path], format: Format, time: str = "", predict: str = ""
) -> list[Table]:
    """The tables in files; each file of a folder is one, and so is a folder in it.

    Raises NotFound for a missing path, BadInput for files that cannot be read.
    """
    places = itertools.chain.from_iterable(map(_places, paths))
    tables = [_read(place, format) for place in places]
    names = [table.name for table in tables]
    for name in names:
        if names.count(name) > 1:
            raise BadInput(f"two files would become the table {name}", "Rename one of them.")
    if not tables:
        raise BadInput("there are no data files", "Name them with --data.")
    return tables


def _places(path: Path) -> Iterator[Path]:
    if not path.is_dir() or not any(map(_is_data, path.iterdir())):
        yield path
        return
    for each in sorted(path.iterdir()):
        if _is_data(each) or (each.is_dir() and any(map(_is_data, each.iterdir()))):
            yield each


def _is_data(path: Path) -> bool:
    endings = [ending.lower() for ending in path.suffixes if ending.lower() not in COMPRESSED]
    return path.is_file() and bool(endings) and endings[-1] in KINDS


def _read(path: Path, format: Format) -> Table:
    files = data_files([path])
    columns = preview(files[0], format).columns
    zone = ""
    if format.times is None and any(_NO_ZONE in each.why for each in columns):
        format, zone = replace(format, times="UTC"), "UTC"
        columns = preview(files[0], format).columns
    types = {plain(each.name): each.type for each in columns if each.type and plain(each.name)}
    left_out = {each.name: f"{each.why} {each.hint}".strip() for each in columns if not each.type}
    rows = _typed(files, types, format)
    described = {
        name: Column(name, dtype, rows.column(name).combine_chunks())
        for name, dtype in types.items()
        if not (dtype == "str" and rows.column(name).null_count == rows.num_rows)
    }
    name = plain(path.name.partition(".")[0])
    name = name if name[:1].isalpha() else f"table_{name}"
    return Table(
        name,
        path,
        described,
        left_out,
        replace(format, sheet=None),
        zone,
        {plain(c.name): c.name for c in columns},
    )


def _typed(files: list[DataFile], types: dict[str, DType], format: Format) -> pa.Table:
    """The first rows; a column whose later values do not fit becomes a text in ``types``."""
    while True:
        try:
            pieces = (p for file in files for p in TypedRows.of(file, types, format).tables())
            taken, count = [], 0
            for piece in pieces:
                taken.append(piece)
                count += piece.num_rows
                if count >= MOST_ROWS:
                    break
            return pa.concat_tables(taken) if taken else pa.table({n: [] for n in types})
        except BadColumn as error:
            if types.get(error.column) in (None, "str"):
                raise
            types[error.column] = "str"
