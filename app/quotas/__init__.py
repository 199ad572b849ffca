"""Per-project quotas for resource counts, data volume and training time."""
