"""The built-in systems under test: how to install and start each one, its client, and its specific faults."""
