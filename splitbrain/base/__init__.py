"""What every other part builds on: errors, the clock, output, processes and the registry of plugins."""
