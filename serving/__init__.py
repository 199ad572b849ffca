"""The prediction service."""

if __name__ == "serving":  # in a checkout, this would load every module twice
    raise ModuleNotFoundError("import tondo.serving instead of serving", name=__name__)
