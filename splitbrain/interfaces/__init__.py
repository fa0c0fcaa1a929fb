"""The interfaces through which systems, environments, faults and their options meet the harness."""
