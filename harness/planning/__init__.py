"""From what the user set to what runs: fields → `select` → `resolve` → `Test`.

Nothing here queries an environment or changes global state. `runs/preparation.py` does both, around `resolve`.
"""
