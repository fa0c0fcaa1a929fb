"""One run from its plan to its verdict: `resolve` the plan, `execute` and `analyze` the test, `save_run` the run."""
