"""Checks the run and its servers, not the data: evidence, coverage, exits, availability, statistics and logs."""
