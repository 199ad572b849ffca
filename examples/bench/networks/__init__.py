"""Compares the training and serving of a user's network with PyTorch, Lightning and ONNX Runtime."""
