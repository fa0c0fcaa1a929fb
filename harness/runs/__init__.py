"""One run from its plan to its verdict: `resolve` the plan, `execute` and `judge` the test, `keep` the run."""
