"""Checks that no acknowledged write is permanently lost."""
