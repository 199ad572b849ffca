"""Converts scikit-learn estimators to ONNX and loads them from pickles."""
