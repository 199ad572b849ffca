"""The gateway's files in an installation."""

from __future__ import annotations

from pathlib import Path

from tondo.app.installation.compose import Platform


class LlmHome:
    """The paths of the gateway's files."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.config = root / "gateway.yaml"
        self.keys = root / "keys.json"
        # Unless it is in Redis.
        self.ledger = root / "ledger.db"
        self.prompts = root / "prompts"
        self.evaluations = root / "evaluations"
        # One file for each replica that ever ran.
        self.audit = root / "audit"
        # Sums of the audit log, which can be made again.
        self.spending = root / "spending.db"

    @classmethod
    def of(cls, platform: Platform) -> LlmHome:
        """The paths in an installation."""
        return cls(platform.home.root / "llm")
