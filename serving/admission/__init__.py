"""Admission control: rejects requests that would miss their deadline or starve others."""

from tondo.serving.admission.admission import LONG, TIMEOUT, Admission, Admitted, headers_of
from tondo.serving.admission.shedding import Shedding

__all__ = ["LONG", "TIMEOUT", "Admission", "Admitted", "Shedding", "headers_of"]
