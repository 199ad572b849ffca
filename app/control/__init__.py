"""The control plane, which plans and performs all catalog and model registry writes."""
