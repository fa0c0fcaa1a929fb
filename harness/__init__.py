"""Runs tests: the commands, campaigns, the controller, environments, faults, clients, and the checking of a run.

It finds systems under test through the registry, and imports none. See ARCHITECTURE.md for the layers.
"""
