"""Identifies views in the online store."""

from __future__ import annotations

from tondo.features.definitions.views import FeatureView


def view_id(view: FeatureView) -> str:
    """Returns a view's online store id, which changes whenever its definition changes."""
    return f"{view.name}@{view.fingerprint}"
