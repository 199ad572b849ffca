"""The Python API: ``Store`` for local installations and ``Remote`` for access over HTTP."""
