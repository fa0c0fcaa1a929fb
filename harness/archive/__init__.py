"""What all runs of a store came to, for questions about more than one of them: is this failure new?

| file | holds |
|---|---|
| `store.py` | one directory per run, each file written atomically |
| `record.py` | `Record`: one run in a few hundred bytes |
| `index.py` | `store/index.jsonl`, a line per run, and how it is made again from the run directories |
| `triage.py` | which findings are new, open, flaky, known, resolved or untested |
| `pruning.py` | which runs are removed to keep a store small |
| `merging.py` | how the stores of several CI jobs become one night |
| `marks.py` | `known.toml`: findings that somebody marked as known |
"""
