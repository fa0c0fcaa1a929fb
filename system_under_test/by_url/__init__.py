"""The clients for `--client URL`. Each module adapts a product's client to servers that the user runs."""
