"""Files to run Tondo on Kubernetes, written from the settings of an installation."""
