"""The clients that `--client URL` names. Each module adapts the client of a product to servers that are not ours."""
