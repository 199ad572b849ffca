"""The manifest of a model package."""

from __future__ import annotations

import functools
from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields, replace
from typing import Any

import orjson

from tondo.features.definitions.comparison import plan_covers
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_canonical_json, to_data, uses_zones
from tondo.features.errors import DamagedData
from tondo.features.language.zones import TZDATA_VERSION, warn_on_tzdata_mismatch
from tondo.training.package.answer import Answer, parse_answer
from tondo.training.package.candidates.plan import CandidatePlan, parse_candidates
from tondo.training.package.columns import OTHER_CATEGORY, MatrixColumn, as_float64, matrix_dtype
from tondo.training.package.conversions import Conversion
from tondo.training.package.output_definitions import gathered_keys
from tondo.training.package.python_functions import reject_functions

SUPPORTED_FORMATS = (1, 2, 3, 4, 6, 7, 8, 9, 10)
"""The supported manifest formats.

Format 2 adds multi-value outputs, categories and text, which earlier releases would misread. Format
3 adds custom code and the catch-all category. Format 4 adds columns that read the keys of a map.
Format 6 adds the grid of a forecast. Format 7 adds a ranker's candidates. Format 8 adds a plan's
delay and horizon, and float64 or exact integer inputs. Format 9 adds outputs of different kinds,
lists of strings, bytes and images. Format 10 adds partitions.
"""
ADAPTER_FORMAT = 5
"""The format of a fine-tuned language model's package, which ``training.language`` reads."""


@dataclass(frozen=True, slots=True)
class Parity:
    """The selected serving runtime and the result of its parity check.

    ``largest_difference`` is relative for scores above 1, else absolute; see ``difference`` in
    ``parity.py``. It is None if there was nothing to compare.
    """

    served: str
    rows: int
    largest_difference: float | None
    reason: str = ""


@dataclass(frozen=True, slots=True, eq=False)
class Manifest:
    """A package's metadata: service plan, input columns, framework and runtime.

    There is no timestamp, so that the same content always has the same digest.
    """

    family: str
    plan: ServicePlan
    columns: tuple[MatrixColumn, ...]
    framework: str
    framework_version: str
    objective: str
    answer: Answer
    parity: Parity
    primary_metric: str
    tzdata: str = TZDATA_VERSION
    """The version of the time zone database in training; stored only if ``in_zone`` is used."""
    candidates: CandidatePlan | None = None
    has_exact_integers: bool = False
    """Whether custom code gets a column of the kind ``integer``."""
    partition_column: str = ""
    """The column whose category selects a partition's model."""

    @property
    def full_plan(self) -> ServicePlan:
        """All features that serving may read: the model's inputs, and those of its candidates."""
        return self.candidates.plan if self.candidates else self.plan

    @property
    def indexed_candidates(self) -> CandidatePlan | None:
        """The candidates, if finding them needs an index."""
        return self.candidates if self.candidates and self.candidates.nearest else None

    @property
    def _needs_format_3(self) -> bool:
        has_other_category = any(
            (column.categories or ("",))[-1] == OTHER_CATEGORY for column in self.columns
        )
        return has_other_category or self.framework == "python"

    @property
    def _needs_format_8(self) -> bool:
        return bool(self.plan.delay or self.full_plan.delay or self.plan.horizon)

    def data(self) -> dict[str, Any]:
        """Serializes the manifest to JSON data for ``parse_manifest``."""
        is_numeric_only = all(
            input_column.categories is None and input_column.tokenizer is None
            for input_column in self.columns
        )
        is_v1 = self.answer.is_single and not self.answer.names and is_numeric_only
        output_fields = {} if is_v1 else {"names": self.answer.names, "width": self.answer.width}
        reads_maps = any(gathered_keys(column.expr) for column in self.columns)
        format_number = 4 if reads_maps else 3 if self._needs_format_3 else 1 if is_v1 else 2
        format_number = 7 if self.candidates else 6 if self.plan.grid else format_number
        data = {  # the digest depends on the key order
            "format": 8 if self._needs_format_8 else format_number,
            **{name: getattr(self, name) for name in _STRING_FIELDS},
            "output": self.answer.kind,
            **output_fields,
            "plan": to_data(self.plan),
            "columns": [serialize_column(column) for column in self.columns],
            "parity": asdict(self.parity),
        }
        if conversions := {
            c.name: _serialize_conversion(c.conversion) for c in self.columns if c.conversion
        }:
            data["conversions"] = conversions
        if self.candidates:
            data["candidates"] = self.candidates.data()
        if (dtype := matrix_dtype(self.columns)) != "float32":
            data |= {"format": 8, "dtype": dtype}
        if self.has_exact_integers:
            data |= {"format": 8, "exact_integers": True}
        if self.answer.kinds:
            data |= {"format": 9, "kinds": self.answer.kinds}
        if any(each.binary or each.is_category_list for each in self.columns):
            data["format"] = 9
        if self.partition_column:
            data |= {"format": 10, "partition_column": self.partition_column}
        return data | ({"tzdata": self.tzdata} if uses_zones(data) else {})


def serialize_column(column: MatrixColumn) -> list[Any]:
    """Serializes a column, omitting trailing None fields so that older digests stay valid."""
    data = [column.name, to_data(column.expr), column.length, column.categories, column.tokenizer]
    reject_functions(f"column {column.name!r}", data[1])  # a custom step may have added it
    data.append(column.binary)
    while data[-1] is None:
        data.pop()
    return data


def _serialize_conversion(conversion: Conversion) -> dict[str, Any]:
    data = {field.name: getattr(conversion, field.name) for field in fields(conversion)}
    if not conversion.allows_rounding:  # keeps the digests of packages without this field
        del data["allows_rounding"]
    return data | {"source": to_data(conversion.source)}


_STRING_FIELDS = (
    "family",
    "framework",
    "framework_version",
    "objective",
    "primary_metric",
)


def parse_manifest(data: Mapping[str, Any]) -> Manifest:
    """Parses the result of ``Manifest.data``. Raises DamagedData if it is invalid."""
    if isinstance(data, Mapping) and data.get("format") == ADAPTER_FORMAT:
        raise DamagedData(
            f"this is not possible with {data.get('family')}, which is a language model",
            "The gateway serves it as an Adapter, and `tondo llm batch` answers tables with it.",
        )
    if not isinstance(data, Mapping) or data.get("format") not in SUPPORTED_FORMATS:
        raise DamagedData(
            "unsupported package manifest format",
            "Upgrade Tondo if a newer version created the package. Otherwise, retrain the model.",
        )
    try:
        columns = _parse_columns(orjson.dumps([data["columns"], data.get("conversions", {})]))
        if data.get("dtype") == "float64":
            columns = as_float64(columns)
        attributes = {name: data[name] for name in _STRING_FIELDS}
        plan, parity = parse_stored_plan(data["plan"]), Parity(**data["parity"])
        answer = parse_answer(data)
        if name := data.get("partition_column"):
            [attributes["partition_column"]] = [c.name for c in columns if c.name == name]
        if "candidates" in data:
            attributes["candidates"] = _checked_candidates(data["candidates"], plan)
    except (KeyError, TypeError, ValueError) as error:
        raise DamagedData(f"the package manifest is incomplete: {error}") from error
    attributes["tzdata"] = data.get("tzdata", TZDATA_VERSION)
    attributes["has_exact_integers"] = data.get("exact_integers", False)
    warn_on_tzdata_mismatch(attributes["family"], attributes["tzdata"])
    return Manifest(plan=plan, columns=columns, answer=answer, parity=parity, **attributes)


def _checked_candidates(data: Any, ranker: ServicePlan) -> CandidatePlan:
    """Permissions are checked for the candidates' service, so nothing may reach beyond it."""
    candidates = parse_candidates(data)
    reject_functions("the condition of the candidates", candidates.condition)
    if not plan_covers(candidates.plan, ranker):
        raise ValueError("the candidates' service lacks features that the ranker reads")
    return candidates


@functools.lru_cache(maxsize=16)  # few, because categories and tokenizers can be large
def _parse_columns(text: bytes) -> tuple[MatrixColumn, ...]:
    """Parses columns and their conversions, which the many models of one family often share."""
    columns, entries = orjson.loads(text)
    conversions = {
        name: Conversion(**entry | {"source": from_data(entry["source"])})
        for name, entry in dict(entries).items()
    }
    return tuple(
        replace(parse_column(*column), conversion=conversions.get(column[0])) for column in columns
    )


def parse_column(
    name: str,
    expr: Any,
    length: int | None = None,
    categories: list[str] | None = None,
    tokenizer: str | None = None,
    binary: list[int] | None = None,
) -> MatrixColumn:
    """Parses the items of a result of ``serialize_column``."""
    category_names = None if categories is None else tuple(categories)
    shape = None if binary is None else tuple(binary)
    return MatrixColumn(name, from_data(expr), length, category_names, tokenizer, binary=shape)


def parse_stored_plan(data: Any) -> ServicePlan:
    """Parses a service plan. Results are cached, so models share identical plans."""
    return _parse_plan(to_canonical_json(data))


@functools.lru_cache(maxsize=1_024)
def _parse_plan(text: bytes) -> ServicePlan:
    plan: ServicePlan = from_data(orjson.loads(text))
    return plan
