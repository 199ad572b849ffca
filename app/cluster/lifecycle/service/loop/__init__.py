"""The control loop, which wires the subsystems together and runs them on Ray."""
