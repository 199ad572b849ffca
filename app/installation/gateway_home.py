"""The GenAI Gateway's directory layout."""

from __future__ import annotations

from pathlib import Path

from tondo.app.installation.compose import Platform


class LlmHome:
    """Paths to the GenAI Gateway's configuration, keys and data."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.config = root / "gateway.yaml"
        self.hosted_models = root / "hosted.json"
        self.keys = root / "keys.json"
        # Unused if the ledger is in Redis.
        self.ledger = root / "ledger.db"
        self.prompts = root / "prompts"
        self.evaluations = root / "evaluations"
        # One file for each replica that ever ran.
        self.audit = root / "audit"
        # Spending totals, which can be rebuilt from the audit log.
        self.spending = root / "spending.db"

    @classmethod
    def of(cls, platform: Platform) -> LlmHome:
        """Returns the gateway's paths for an installation."""
        return cls(platform.home.root / "llm")
