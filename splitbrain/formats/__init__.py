"""Reads, validates and writes history files. The file is the only link between a run and its checkers.

`recorder` writes `history.jsonl` during a run, and `writer` exports it. `reader` reads any supported file, and
`validate` defines what it accepts. `columnar` and `blocks` read long files. `foreign/` adapts other tools' formats.
"""
