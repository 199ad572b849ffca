"""The prediction service."""

import tondo.features  # noqa: F401  # which installs the finder of compiled modules

if __name__ == "serving":  # in a checkout, this would load every module twice
    raise ModuleNotFoundError("import tondo.serving instead of serving", name=__name__)
