"""The interfaces between the harness and systems, environments and faults."""
