"""Runs the operations that generators emit. See `interpreter`."""

from splitbrain.harness.runs.interpreter.interpreter import Interpreter

__all__ = ["Interpreter"]
