"""Repeats a failing simulated run, and shrinks it until every fault and every operation is needed.

An *exact plan* lists all its faults and operations instead of generating them. The shrinker works on exact plans.
"""
