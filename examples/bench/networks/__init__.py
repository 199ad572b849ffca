"""Compares training and serving a user's network with PyTorch, Lightning and ONNX Runtime."""
