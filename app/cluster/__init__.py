"""Starts and stops the platform's processes, and runs the control loop."""
