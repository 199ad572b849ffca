"""The loops of a prediction give what plain NumPy gives, and refuse what does not fit."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from safetensors.numpy import load

from tests.support.interpreted import interpreted
from tondo.training.package import kernels
from tondo.training.package.runtimes.flattening import Forest, serialize_forest
from tondo.training.package.runtimes.trees import TreesRuntime
from tondo.training.package.structure.forest import LEAF
from tondo.training.package.unknown import UNKNOWN_CATEGORY, is_unknown

NUMBERS = st.one_of(st.none(), st.booleans(), st.integers(-(2**63), 2**63 - 1), st.floats())
ROWS = st.integers(1, 5).flatmap(lambda n: st.lists(st.tuples(*[NUMBERS] * n), min_size=1))
COLUMNS, CATEGORICAL, CATEGORIES = 4, (0, 1), 5
BOTH_FORMS = pytest.mark.parametrize(
    "module", [kernels, interpreted(kernels)], ids=["compiled", "interpreted"]
)


@BOTH_FORMS
@given(ROWS)
def test_rows_make_the_matrix_that_numpy_makes(module: Any, rows: list[Any]) -> None:
    """With nulls, bools, and numbers beyond the range of the matrix."""
    highest = float(np.finfo(np.float32).max)
    with np.errstate(invalid="ignore"):  # signaling NaNs
        expected = np.array(rows, np.float64).clip(-highest, highest).astype(np.float32)
        np.testing.assert_array_equal(module.matrix_from_rows(rows), expected, strict=True)


@BOTH_FORMS
def test_an_unknown_category_stays_distinct_from_a_null(module: Any) -> None:
    matrix = module.matrix_from_rows([[UNKNOWN_CATEGORY, None]])
    assert is_unknown(matrix).tolist() == [[True, False]]


@BOTH_FORMS
@pytest.mark.parametrize("rows", [[(1.0,), (1.0, 2.0)], [("1",)], [(1.0,), None], [({},)]])
def test_rows_that_make_no_matrix_are_refused(module: Any, rows: list[Any]) -> None:
    with pytest.raises((TypeError, ValueError)):
        module.matrix_from_rows(rows)


def random_forest(
    seed: int, trees: int, depth: int, outputs: int = 1, transform: str = "none", columns=COLUMNS
) -> Forest:
    """Unbalanced trees. The first two columns are categorical."""
    random, depths, children = np.random.default_rng(seed), [0] * trees * outputs, []
    for level in depths:
        is_split = level < depth and (level == depths[-1] or random.random() < 0.5)
        children.append(len(depths) if is_split else LEAF)
        depths += [level + 1] * 2 * is_split
    left, count = np.array(children), len(children)
    column = random.integers(0, columns, count)
    categorical = np.flatnonzero((left != LEAF) & np.isin(column, CATEGORICAL))
    return Forest(
        left=left,
        right=np.where(left == LEAF, LEAF, left + 1),
        column=column,
        split=np.float32(random.normal(size=count).round(1)),
        missing_left=random.random(count) < 0.5,
        score=np.float32(random.normal(size=count)),
        roots=np.arange(trees * outputs),
        base=np.float32(random.normal(size=outputs)),
        transform=transform,
        choices={int(node): random.random(CATEGORIES + 1) < 0.5 for node in categorical},
    )


def flatten(forest: Forest, columns: int = COLUMNS) -> dict[str, Any]:
    return load(serialize_forest(forest, columns))


def random_matrix(rows: int, columns: int = COLUMNS) -> Any:
    random = np.random.default_rng(rows)
    matrix = np.float32(random.normal(size=(rows, columns)).round(1))
    matrix[random.random(matrix.shape) < 0.1] = np.inf
    matrix[random.random(matrix.shape) < 0.1] = -np.inf
    matrix[:, CATEGORICAL] = random.integers(0, CATEGORIES, (rows, len(CATEGORICAL)))
    matrix[random.random(matrix.shape) < 0.1] = np.nan
    return matrix


def walk(forest: Forest, matrix: Any) -> Any:
    """The oracle: one row and one tree at a time, on the forest before it is flattened."""
    totals = np.tile(forest.base, (len(matrix), 1))
    for row, total in zip(matrix, totals, strict=True):
        for output, roots in enumerate(forest.roots.reshape(len(total), -1)):
            for node in roots:
                while forest.left[node] != LEAF:
                    value = row[forest.column[node]]
                    if node in forest.choices:
                        goes_right = forest.choices[node][-1 if np.isnan(value) else int(value)]
                    elif np.isnan(value):
                        goes_right = not forest.missing_left[node]
                    else:
                        goes_right = value >= forest.split[node]
                    node = forest.right[node] if goes_right else forest.left[node]
                total[output] += forest.score[node]
    if forest.transform == "logistic":
        chance = 1 / (1 + np.float32(np.exp(-abs(np.float64(totals)))))
        totals = np.where(totals < 0, 1 - chance, chance)
    return np.float64(totals if len(forest.base) > 1 else totals[:, 0])


@pytest.mark.parametrize("rows", [0, 1, 5, 32, 33, 70])
@pytest.mark.parametrize(
    "shape",
    [(1, 0), (3, 4, 3), (70, 3, 1, "logistic"), (5, 14, 1, "logistic"), (66, 11, 2)],
    ids=str,
)
def test_scores_have_the_bits_of_a_plain_walk(rows: int, shape: tuple[Any, ...]) -> None:
    forest, matrix = random_forest(rows, *shape), random_matrix(rows)
    scores = TreesRuntime(flatten(forest)).predict(matrix)
    np.testing.assert_array_equal(scores, walk(forest, matrix), strict=True)


def test_a_wide_matrix_in_any_layout_is_scored() -> None:
    forest, matrix = random_forest(0, 5, 4, columns=200), random_matrix(70, 200)
    reordered = np.asfortranarray(matrix)[::-1]
    reordered.flags.writeable = False
    scores = TreesRuntime(flatten(forest, 200)).predict(reordered)
    np.testing.assert_array_equal(scores[::-1], walk(forest, matrix))


@pytest.mark.parametrize("rows", [1, 5, 70])
@pytest.mark.parametrize("shape", [(70, 3, 1, "logistic"), (3, 12, 2)], ids=str)
def test_interpreted_trees_give_the_same_bits(
    monkeypatch: pytest.MonkeyPatch, rows: int, shape: tuple[Any, ...]
) -> None:
    arrays, matrix = flatten(random_forest(rows, *shape)), random_matrix(rows)
    expected = TreesRuntime(arrays).predict(matrix)
    monkeypatch.setattr(f"{TreesRuntime.__module__}.Trees", interpreted(kernels).Trees)
    assert TreesRuntime(arrays).predict(matrix).tobytes() == expected.tobytes()


def test_threads_may_share_trees() -> None:
    trees = TreesRuntime(flatten(random_forest(0, 50, 5)))
    matrices = [random_matrix(rows) for rows in (1, 300, 7, 500)] * 10
    with ThreadPoolExecutor(4) as threads:
        for matrix, scores in zip(matrices, threads.map(trees.predict, matrices), strict=True):
            np.testing.assert_array_equal(scores, trees.predict(matrix))


@pytest.mark.parametrize("columns", [COLUMNS - 1, COLUMNS + 1])
def test_a_matrix_of_another_width_is_refused(columns: int) -> None:
    with pytest.raises(ValueError, match="does not fit"):
        TreesRuntime(flatten(random_forest(0, 9, 4))).predict(random_matrix(3, columns))


@pytest.mark.parametrize("rows", [1, 70])
@pytest.mark.parametrize("code", [-1, CATEGORIES + 1, 1e30, np.inf, -np.inf])
def test_a_code_outside_the_categories_is_refused(rows: int, code: float) -> None:
    matrix = random_matrix(rows)
    matrix[-1, 1] = code
    with pytest.raises(IndexError, match="categories"):
        TreesRuntime(flatten(random_forest(0, 9, 4))).predict(matrix)


class CheckedArray(np.ndarray):
    """An array that fails the test where compiled code would reach outside it."""

    def __getitem__(self, index: Any) -> Any:
        assert 0 <= index < len(self)
        return super().__getitem__(index)

    def __setitem__(self, index: Any, value: Any) -> None:
        assert 0 <= index < len(self)
        super().__setitem__(index, value)


@pytest.mark.parametrize("seed", range(10))
def test_damaged_trees_give_scores_or_an_error(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    """Compiled code may survive a wrong index, so the source also runs on checked arrays."""
    random, source = np.random.default_rng(seed), interpreted(kernels)
    monkeypatch.setattr(source, "_empty", lambda *shape: np.empty(*shape).view(CheckedArray))
    monkeypatch.setattr(source, "_idle_workspaces", [])
    monkeypatch.setattr(source, "_POOLED_VALUES", 0)  # no spare room in the scratch arrays
    original = flatten(random_forest(seed, 2, 3, 2))

    def outcome(module: Any, arrays: dict[str, Any]) -> object:
        monkeypatch.setattr(f"{TreesRuntime.__module__}.Trees", module.Trees)
        try:
            return TreesRuntime(arrays).predict(random_matrix(1 + seed % 3)).tobytes()
        except (ValueError, IndexError) as error:
            return type(error)

    for _ in range(100):
        arrays = {name: array.copy() for name, array in original.items()}
        name, nodes = random.choice(sorted(arrays)), len(arrays["left"])
        if random.random() < 0.2:
            arrays[name] = arrays[name][: random.integers(len(arrays[name]))]
        elif name.startswith("choices_"):
            arrays[f"choices_{random.integers(-1, COLUMNS + 1)}"] = arrays.pop(name)
        else:
            values = [-(2**31), 2**31 - 1, nodes - 1, nodes, *random.integers(-1, nodes, 6)]
            arrays[name][random.integers(len(arrays[name]))] = random.choice(values)
        with np.errstate(all="ignore"):
            assert outcome(kernels, arrays) == outcome(source, arrays)
