"""The control loop, which connects the subjects and drives them on Ray."""
