"""The resource catalog: resource kinds, specs, statuses, names and storage."""
