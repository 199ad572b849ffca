"""Runs Tondo on Kubernetes: the programs that the chart starts, and its export as manifests."""
