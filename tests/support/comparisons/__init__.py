"""Checkers against their oracles. The fast tier calls each comparison on a sample of seeds, the slow tier on many."""
