"""Replicas of the previous release can call the event writer during an upgrade."""

import subprocess
import sys

import cloudpickle

from tondo.actors.online.event_writer import actor_class


def test_the_actor_class_loads_without_importing_tondo():
    code = "import pickle, sys; sys.modules['tondo'] = None; pickle.load(sys.stdin.buffer).push"
    subprocess.run([sys.executable, "-c", code], input=cloudpickle.dumps(actor_class()), check=True)
