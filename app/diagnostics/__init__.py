"""Reports on the platform: status, doctor, logs, metrics, SLOs and the overview."""
