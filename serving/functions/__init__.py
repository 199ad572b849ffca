"""Runs the Python functions of features for a replica, in processes of their own."""
