"""Recomputes a table, and separates real differences from those that any rerun would show."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from tondo.features.derived.leaks.comparison import Difference, Equality, compare_results
from tondo.features.derived.leaks.messages import nondeterminism_error, row_order_note
from tondo.features.derived.leaks.nudges import NudgedResults, write_nudged
from tondo.features.derived.leaks.profile import profile_tables
from tondo.features.derived.leaks.tables import columns_of
from tondo.features.derived.leaks.tolerances import estimate_tolerances, widen_for_noise
from tondo.features.derived.recomputation import History, RowFiles
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.values.time_ranges import TimeRange, widen

if TYPE_CHECKING:  # Ray tasks import this module, and need not load Iceberg
    from tondo.features.derived.computation import Computation

# A tie between two rows survives each shuffle with a probability of one half.
_SHUFFLES_FOR_FEW_ROWS, _SHUFFLES_FOR_MANY_ROWS = 6, 2
_MANY_ROWS = 5
_WIDENINGS = 4
_DOMINANT_RATIO = 20
_MAX_TIE_SHARE, _FEW_TIES = 0.5, 100


class RecomputationFailed(BadInput):
    """The user's code failed on part of its inputs."""


@dataclass(frozen=True, slots=True)
class Selection:
    """The input rows to recompute from, as in ``Computation.recompute``."""

    ranges: tuple[TimeRange, ...] | None
    cut: int | None = None
    lookback: int | None = None
    replacements: Mapping[str, RowFiles] | None = None


class Replay:
    """Reruns the code of one run, and remembers the harmless differences that it has shown."""

    def __init__(self, run: Computation, history: History | None) -> None:
        self._all_inputs = history.inputs if history else run.inputs
        self.run = run
        self.profile = self.read(profile_tables, dict(run.inputs), run.output)
        passed_through = {key.column for key in self.profile.keys if key.column == key.input_column}
        keys = tuple(sorted(passed_through))
        self._equality = Equality(self.read(estimate_tolerances, run.output), keys=keys)
        self._notes: dict[str, Finding] = {}

    @property
    def notes(self) -> list[Finding]:
        """A note for each column that was compared less strictly than usual."""
        return list(self._notes.values())

    def read[Result](self, function: Callable[..., Result], *arguments: Any) -> Result:
        """Calls a function that reads rows, on the cluster if there is one."""
        return self.run.run("leak check", partial(function, *arguments))

    @contextmanager
    def recompute(self, selection: Selection, shuffle: int | None = None) -> Iterator[RowFiles]:
        """Yields a recomputed result, and then deletes it. Raises RecomputationFailed."""
        try:
            files = self.run.recompute(
                cut=selection.cut,
                ranges=selection.ranges,
                lookback=selection.lookback,
                shuffle=shuffle,
                replacements=selection.replacements,
            )
        except BadInput as error:
            raise RecomputationFailed(error.what, error.hint) from error
        try:
            yield files
        finally:
            self.run.discard(files)

    def compare(self, selection: Selection, expected: RowFiles | None = None) -> Difference:
        """Compares rows, by default the output, with a recomputation. Raises NotDeterministic."""
        expected = replace(expected or self.run.output, cut=selection.cut, ranges=selection.ranges)
        with self.recompute(selection) as result:
            difference = self.compare_without_ties(selection, expected, result)
            for shuffle in (None, *range(_SHUFFLES_FOR_FEW_ROWS)):
                is_settled = shuffle == _SHUFFLES_FOR_MANY_ROWS and difference.missing >= _MANY_ROWS
                if is_settled or not difference.missing:
                    break
                equality = self._equality
                unstable = self._rerun(selection, shuffle, result)
                if self._equality != equality:
                    difference = self.compare_without_ties(selection, expected, result)
                if difference.missing and (unstable.missing or unstable.extra):
                    stable = self._find_stable_difference(expected, result, difference, unstable)
                    if stable is None:
                        raise nondeterminism_error(self.run.source, unstable, shuffle is not None)
                    difference = stable
        return difference

    def check_row_order(self, selection: Selection) -> list[Finding]:
        """Returns a note if rows that matched did so only because the inputs kept their order."""
        expected = replace(self.run.output, cut=selection.cut, ranges=selection.ranges)
        unstable = self._rerun(selection, 0, expected)
        return [row_order_note(unstable)] if unstable.missing else []

    def compare_files(self, expected: RowFiles, result: RowFiles) -> Difference:
        """Compares two results, with the tolerances that are known so far."""
        return self.read(compare_results, expected, result, self._equality)

    def compare_without_ties(
        self, selection: Selection, expected: RowFiles, result: RowFiles
    ) -> Difference:
        """Compares two results, one of which is the selection's, and tolerates rounding ties."""
        difference = self.compare_files(expected, result)
        columns = frozenset(difference.columns)
        if (
            not columns
            or not columns.issubset(columns_of(self.run.source, "float", "int", "bool"))
            or difference.missing > max(_FEW_TIES, _MAX_TIE_SHARE * difference.compared)
            or not (inputs := self._inputs_with_floats(selection))
        ):
            return difference
        with ExitStack() as stack:
            sides: list[dict[str, RowFiles]] = [{}, {}]
            for name, files in inputs.items():
                parts = self.read(write_nudged, files, self.run.scratch)
                for side, part in zip(sides, parts, strict=True):
                    stack.callback(self.run.discard, part)
                    side[name] = part
            try:
                up, down = (
                    stack.enter_context(self.recompute(replace(selection, replacements=side)))
                    for side in sides
                )
            except RecomputationFailed:
                return difference
            nudged = NudgedResults(up, down, columns)
            rest = self.read(compare_results, expected, result, self._equality, nudged)
        for column in sorted(columns.difference(rest.columns)):
            self._notes.setdefault(
                column,
                Finding(
                    "derived-unstable",
                    f"Column {column!r} has rounding errors that vary between runs. Differences "
                    "were ignored in rows whose value is a tie between two results.",
                    subject=column,
                ),
            )
        return rest

    def _inputs_with_floats(self, selection: Selection) -> dict[str, RowFiles]:
        assert self.run.source.derived is not None
        lookback = selection.lookback or self.run.source.derived.lookback or 0
        ranges = selection.ranges and widen(selection.ranges, lookback)
        return {
            name: replace(files, cut=selection.cut, ranges=ranges)
            for name, files in self._all_inputs.items()
            if columns_of(files.source, "float") and not files.source.has_facts
        }

    def _rerun(self, selection: Selection, shuffle: int | None, result: RowFiles) -> Difference:
        """Returns the differences in a rerun on the same rows that cannot be tolerated."""
        try:
            with self.recompute(selection, shuffle) as rerun:
                unstable = self.compare_files(result, rerun)
                for _ in range(_WIDENINGS):
                    equality = self._equality
                    for column in unstable.columns:
                        self._tolerate(column, unstable)
                    if self._equality == equality:
                        break
                    unstable = self.compare_files(result, rerun)
                return unstable
        except RecomputationFailed:
            return Difference(0)  # a failed rerun must not excuse the difference that led to it

    def _tolerate(self, column: str, unstable: Difference) -> None:
        """Relaxes the comparison of a column if only its rounding or its list order varies."""
        equality = self._equality
        pairs = [
            (each.expected[column], each.recomputed[column])
            for each in unstable.examples
            if each.recomputed is not None and column in each.columns
        ]
        if all(_is_permutation(*pair) for pair in pairs):
            self._equality = replace(equality, unordered=equality.unordered | {column})
            self._notes[column] = Finding(
                "derived-unstable",
                f"The order within the lists in column {column!r} is not deterministic, and was "
                "not compared",
                "If it matters, sort them, as in list(x ORDER BY x).",
                subject=column,
            )
        elif column in equality.tolerances:
            max_input = max(each.max_float for each in self.profile.inputs.values())
            in_all_rows = unstable.missing == unstable.compared
            if wider := widen_for_noise(equality.tolerances[column], pairs, max_input, in_all_rows):
                self._equality = replace(
                    equality, tolerances={**equality.tolerances, column: wider}
                )
                self._notes[column] = Finding(
                    "derived-unstable",
                    f"Column {column!r} has rounding errors that vary between runs. Differences "
                    f"of up to {wider.absolute:.2g} were ignored.",
                    subject=column,
                )

    def _find_stable_difference(
        self, expected: RowFiles, result: RowFiles, difference: Difference, unstable: Difference
    ) -> Difference | None:
        """Returns the part of a difference that nondeterminism does not explain, if any."""
        if difference.missing > _DOMINANT_RATIO * max(unstable.missing, unstable.extra):
            return difference
        source = self.run.source
        ignored = frozenset(unstable.columns)
        has_stable_rows = unstable.missing == unstable.extra and all(
            each.recomputed for each in unstable.examples
        )
        if not has_stable_rows or ignored & {source.event_time, source.available_at}:
            return None
        rest = self.read(
            compare_results, expected, result, replace(self._equality, ignored=ignored)
        )
        return rest if rest.missing else None


def _is_permutation(a: Any, b: Any) -> bool:
    are_lists = isinstance(a, list) and isinstance(b, list)
    return are_lists and Counter(map(repr, a)) == Counter(map(repr, b))
