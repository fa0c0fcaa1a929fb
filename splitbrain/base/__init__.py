"""Shared utilities: errors, the clock, output, processes and the registry of plugins."""
