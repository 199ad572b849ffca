"""The parts of ``tondo bench replay``."""
