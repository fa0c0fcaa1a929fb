"""Turns a history into a result: reads it, chooses its checkers, runs them and weighs their verdicts."""
