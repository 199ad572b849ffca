"""Projects: starting one, applying it, and its resources and code."""
