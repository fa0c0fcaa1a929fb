"""Stores runs, and answers questions about many of them, such as: is this failure new?

| file | holds |
|---|---|
| `store.py` | one directory per run, each file written atomically |
| `record.py` | `Record`: one run in a few hundred bytes |
| `index.py` | `store/index.jsonl`, a line per run, and how it is rebuilt from the run directories |
| `triage.py` | which findings are new, open, flaky, known, resolved or untested |
| `pruning.py` | which runs are removed to keep a store small |
| `merging.py` | how the stores of several CI jobs become one nightly run |
| `manifests.py` | what a campaign plans, written before it starts |
| `jobs.py` | what the store of one job holds, and which jobs earlier summaries counted |
| `completeness.py` | finds the missing or failed jobs, shards and runs of a nightly run |
| `known_findings.py` | `known.toml`: findings that were triaged as known |
| `trust.py` | which commands the user has run, so that an untrusted stored run starts no others |
"""
