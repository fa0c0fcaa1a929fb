"""Renders runs as traces, for Perfetto and for reading line by line."""
