"""Brute-force oracles for the checkers, straight from the definitions: slow, but obviously correct."""
