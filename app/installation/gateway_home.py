"""The GenAI Gateway's directory layout."""

from __future__ import annotations

from pathlib import Path

from tondo.app.installation.settings import Settings, single_node_settings
from tondo.app.installation.stores.installation import Installation


class LlmHome:
    """Paths to the GenAI Gateway's configuration, keys and data."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.config = root / "gateway.yaml"
        self.hosted_models = root / "hosted.json"
        self.service_readers = root / "readers.json"
        self.pseudonym_key = root / "pseudonym.key"
        self.keys = root / "keys.json"
        # If the ledger is on a server, this has only the spending from before.
        self.ledger = root / "ledger.db"
        self.prompts = root / "prompts"
        self.evaluations = root / "evaluations"
        # At least one file for each replica that ever ran.
        self.audit = root / "audit"
        # Spending totals, which can be rebuilt from the audit log.
        self.spending = root / "spending.db"

    @classmethod
    def of(cls, platform: Installation) -> LlmHome:
        """Returns the gateway's paths for an installation."""
        return cls(platform.home.root / "llm")


def uses_servers(settings: Settings) -> bool:
    """Whether all stores are on servers, so that the gateway's state must be there too."""
    return bool(settings.state.url) and not single_node_settings(settings)
