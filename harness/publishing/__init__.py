"""A run's output: its files in the store, its index record, its reports and its live terminal display."""
