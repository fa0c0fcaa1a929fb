"""One run from its plan to its verdict: `prepare_test`, `execute`, `analyze` and `save_run`."""
