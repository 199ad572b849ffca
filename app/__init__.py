"""The control plane: desired state, the reconciliation loop and the command line."""

if __name__ == "app":  # in a checkout, this would load every module twice
    raise ModuleNotFoundError("import tondo.app instead of app", name=__name__)
