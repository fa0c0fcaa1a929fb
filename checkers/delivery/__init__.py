"""Checks what a system delivers to its subscribers: messages of logs, and events of watch streams.

docs/reference/logs-and-watches.md defines the operations and every anomaly.
"""
