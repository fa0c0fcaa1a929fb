"""Checks the run and its servers, not the data: coverage requirements, crashes, availability, statistics and logs."""
