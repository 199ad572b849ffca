"""Findings as the sentences that a user reads."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tondo.features.findings import Finding


def finding_texts(result: Mapping[str, Any]) -> list[str]:
    """The texts of a result's findings."""
    return [str(Finding(**data)) for data in result["findings"]]
