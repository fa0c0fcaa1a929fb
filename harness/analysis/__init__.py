"""Turns a history into a result: reads it, selects and runs its checkers, and combines their verdicts."""
