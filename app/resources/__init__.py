"""Applied resources: ``tondo get``, ``describe``, ``why``, ``wait`` and ``delete``."""
