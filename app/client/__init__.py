"""The Python API: one client, ``Store``, with a local and an HTTP transport."""
