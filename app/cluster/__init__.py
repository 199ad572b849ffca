"""The cluster: starting, sizing, backing up and failing over the platform."""
