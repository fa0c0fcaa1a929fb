"""Monitors are the features that run beside the workload. `catalogue.py` lists them, and `monitor.py` defines one."""
