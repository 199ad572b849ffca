"""The parts of ``Platform``. A function takes the smallest one that has the stores it uses."""
