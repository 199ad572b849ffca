"""Findings: the warnings and notes that checks of definitions, data and models produce."""

from tondo.features.findings.finding import Finding
from tondo.features.findings.reporting import FindingError, TondoWarning

__all__ = ["Finding", "FindingError", "TondoWarning"]
