"""Stateful, named Ray actors.

Only the start functions are exported, because callers use actor handles.
"""

from tondo.actors.control.loop import start_control
from tondo.actors.online.prediction_writer import start_prediction_writer

__all__ = ["start_control", "start_prediction_writer"]
