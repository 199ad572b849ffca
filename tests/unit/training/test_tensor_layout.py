"""A version that would misread the tensors of existing /v2 clients says so."""

from __future__ import annotations

from dataclasses import replace

from tondo.features import col
from tondo.training.checks.tensor_layout import layout_remarks
from tondo.training.package.columns import MatrixColumn

AGE = MatrixColumn("age", col("age"))
PLAN = MatrixColumn("plan", col("plan"), categories=("basic", "pro"))


def test_only_layouts_that_are_misread_get_a_remark():
    """An added category keeps the codes, and a tensor of another width is refused anyway."""
    swapped = replace(PLAN, categories=("pro", "basic"))
    extended = replace(PLAN, categories=("basic", "pro", "team"))
    layouts = [[AGE, PLAN], [AGE, extended], [AGE], [AGE, swapped], [PLAN, AGE]]
    assert [len([*layout_remarks([AGE, PLAN], new)]) for new in layouts] == [0, 0, 0, 1, 1]
