"""Applies the checks for mistakes in features to a label. Its source must have a schema."""

from __future__ import annotations

from collections.abc import Mapping

from tondo.features.definitions.labels import Label
from tondo.features.definitions.mistakes.drafts import draft_warnings
from tondo.features.definitions.plan import ViewPlan
from tondo.features.findings import Finding
from tondo.features.labels.plan import equivalent_view
from tondo.features.offline.checks.text_constants import text_constant_remarks
from tondo.features.offline.lake import Lake


def label_warnings(label: Label) -> list[Finding]:
    """Returns warnings about the definition, such as mixed units or an impossible condition."""
    warnings = draft_warnings([equivalent_view(label)])
    return [
        each.reworded(lambda text: text.replace("FeatureView/label: ", "The label's "))
        for each in warnings
    ]


def constant_warnings(label: Label, lake: Lake, snapshots: Mapping[str, int]) -> list[Finding]:
    """Returns warnings about constants that match no event, such as a misspelled status."""
    view = equivalent_view(label)
    plan = ViewPlan.from_view(view.name, view, view.entity.keys, tuple(view.features))
    return text_constant_remarks([plan], lake, snapshots)
