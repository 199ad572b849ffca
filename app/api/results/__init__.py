"""Result types for the control API's own routes."""
