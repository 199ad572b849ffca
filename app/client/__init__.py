"""The Python API: ``Store`` for a local installation, and ``Remote`` for one behind its API."""
