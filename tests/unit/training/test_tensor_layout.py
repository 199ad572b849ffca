"""A version that would misread the tensors of existing /v2 clients says so."""

from __future__ import annotations

from dataclasses import replace

from tondo.features import col
from tondo.training.checks.tensor_layout import layout_remarks
from tondo.training.package.columns import MatrixColumn

AGE = MatrixColumn("age", col("age"))
PLAN = MatrixColumn("plan", col("plan"), categories=("basic", "pro"))


def test_only_layouts_that_their_clients_would_notice_get_a_remark():
    """An added category keeps the codes. Moved columns count even if no client is known."""
    swapped = replace(PLAN, categories=("pro", "basic"))
    extended = replace(PLAN, categories=("basic", "pro", "team"))
    layouts = [[AGE, PLAN], [AGE, extended], [AGE], [AGE, swapped], [PLAN, AGE]]
    counts = {
        use: [len([*layout_remarks([AGE, PLAN], new, use)]) for new in layouts]
        for use in ("", "named", "positional")
    }
    assert counts == {"": [0, 0, 0, 0, 1], "named": [0, 0, 1, 0, 1], "positional": [0, 0, 1, 1, 1]}
