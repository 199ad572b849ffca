"""Resource management: ``tondo get``, ``describe``, ``why``, ``wait`` and ``delete``."""
