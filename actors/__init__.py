"""Stateful, named Ray actors."""

if __name__ == "actors":  # in a checkout, this would load every module twice
    raise ModuleNotFoundError("import tondo.actors instead of actors", name=__name__)
