"""Model versions: promotion, comparison, import, export, pruning and batch predictions."""
