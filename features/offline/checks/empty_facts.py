"""Detects nulls in newly loaded facts that cause ``last()`` to return a stale value."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

import numpy as np
import pyarrow as pa

from tondo.features.algebra.compiled import compile_aggregation
from tondo.features.algebra.entity_keys import event_keys, has_key_mask
from tondo.features.algebra.fact_rows import deduplicate_facts
from tondo.features.algebra.view import typed_columns
from tondo.features.definitions.key_mappings import key_expressions
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.findings import Finding
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.internal_names import public_name
from tondo.features.language.previous import uses_previous
from tondo.features.language.python_calls import calls_python
from tondo.features.offline.loading.known_rows import LoadReader, Mask
from tondo.features.offline.tables.row_digests import NumberSet, UInt64Array, row_digests
from tondo.features.values.distinct import sorted_distinct

_MAX_COLUMNS_SHOWN = 5


def stale_value_remarks(
    read_new: LoadReader,
    read_earlier: LoadReader,
    source: Source,
    views: Sequence[FeatureView],
    file_columns: Collection[str],
) -> Iterator[Finding]:
    """Yields a finding for each view that would mix new and stale values.

    It is a proof unless the files lack the whole column, which plainly leaves it as it was.
    Earlier loads are only read if the new one has empty fields.
    """
    for view in views if source.has_facts else ():
        fields = _LastValueFields(view, source)
        stale_keys = fields.stale_keys(read_new, read_earlier)
        if not stale_keys:
            continue
        count = sum(map(len, stale_keys.values()))
        columns = [*dict.fromkeys(c for name in stale_keys for c in fields.input_columns(name))]
        name, keys = next(iter(stale_keys.items()))
        yield Finding(
            "stale-last-value",
            f"{'1 field is' if count == 1 else f'{count:,} fields are'} empty in this load "
            "but previously had a value. Affected columns: "
            f"{', '.join(columns[:_MAX_COLUMNS_SHOWN])}"
            f"{', …' * (len(columns) > _MAX_COLUMNS_SHOWN)} "
            f"(example key: {fields.format_key(read_new, keys[0])}). last() in {view.name} "
            "keeps the earlier values",
            "If an empty field means that the value was cleared, put fill_null(…) inside "
            f"last() in the feature {public_name(name)}",
            view.name,
            "error" if {*columns} & {*file_columns} else "warning",
        )


class _LastValueFields:
    """The input values of a view's ``last()`` features, by key digest."""

    def __init__(self, view: FeatureView, source: Source) -> None:
        self._view, self._source = view, source
        self._features = {
            name: compile_aggregation(name, spec, source.columns, None)
            for name, spec in view.aggregations.items()
            if not uses_previous(spec)  # its value does not come from the loaded row
            # A load must not wait for user code.
            if not calls_python(*spec.expressions(), *key_expressions(view.key).values())
            if _is_last_value(spec) and {*view.key_inputs, *spec.columns()} <= {*source.columns}
        }

    def input_columns(self, feature: str) -> list[str]:
        """Returns a feature's input columns."""
        value = Aggregation("last", self._features[feature].spec.of)
        return sorted(value.columns())

    def stale_keys(self, read_new: LoadReader, read_earlier: LoadReader) -> dict[str, UInt64Array]:
        """Maps each feature to the keys that had a value but are null in the new load."""
        null_keys = {name: [np.zeros(0, np.uint64)] for name in self._features}
        non_null_keys = {name: NumberSet() for name in self._features}
        for name, keys, has_value in self._iter_value_masks(read_new):
            null_keys[name].append(keys[~has_value])
            non_null_keys[name].add(keys[has_value])
        candidates = {
            name: sorted_distinct(np.concatenate(parts)) for name, parts in null_keys.items()
        }
        candidates = {
            name: keys[~non_null_keys[name].contains(keys)] for name, keys in candidates.items()
        }
        if not any(map(len, candidates.values())):
            return {}
        had_value = {name: np.zeros(len(keys), bool) for name, keys in candidates.items()}
        for name, keys, has_value in self._iter_value_masks(read_earlier):
            had_value[name] |= np.isin(candidates[name], keys[has_value])
        return {name: candidates[name][mask] for name, mask in had_value.items() if mask.any()}

    def format_key(self, read: LoadReader, digest: np.uint64) -> str:
        """Finds the key with this digest and formats it, such as ``user=ann``."""
        tables = read(self._view.key_inputs or [*self._source.given_columns])
        matches = (rows.filter(pa.array(self._digests(rows) == digest)) for rows in tables)
        (key,) = next(rows for rows in matches if rows.num_rows).slice(0, 1).to_pylist()
        return ", ".join(f"{name}={value}" for name, value in key.items())

    def _iter_value_masks(self, read: LoadReader) -> Iterator[tuple[str, UInt64Array, Mask]]:
        """Yields (feature name, key hashes, non-null mask) for each batch and feature."""
        names = list(self._source.columns)
        for batch in read(names) if self._features else ():
            rows = deduplicate_facts(batch, self._view)
            columns, keys = typed_columns(rows, self._source, names), self._digests(rows)
            has_key = has_key_mask(self._view, rows)
            for name, feature in self._features.items():
                inputs = feature.take(columns, rows.num_rows)
                if inputs.values is not None:
                    mask = inputs.chosen & has_key
                    has_value = inputs.values.is_valid().to_numpy(zero_copy_only=False)
                    yield name, keys[mask], has_value[mask]

    def _digests(self, rows: pa.Table) -> UInt64Array:
        return np.asarray(row_digests(event_keys(self._view, rows))[0])


def _is_last_value(spec: Aggregation) -> bool:
    """Checks whether an aggregation is a ``last()`` that returns a scalar, not a list or map."""
    return spec.kind == "last" and not spec.k and spec.group is None
