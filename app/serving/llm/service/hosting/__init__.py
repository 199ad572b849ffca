"""Runs the resources ``LanguageModel`` and ``Adapter``."""
