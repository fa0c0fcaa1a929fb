"""The `running` environment: servers that already run somewhere. It controls only their clients."""
