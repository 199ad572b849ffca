"""All uses of Ray's private APIs, each with the reason it is needed.

Everything else uses Ray's public interfaces. ``make test-ray`` tests these with the newest Ray that
pyproject.toml allows.
"""
