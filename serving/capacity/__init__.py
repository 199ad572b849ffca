"""Capacity management: load measurement, autoscaling, dedicated replicas and CPU affinity."""
