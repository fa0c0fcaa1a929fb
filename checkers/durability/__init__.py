"""Checks that no acknowledged write is lost for good."""
