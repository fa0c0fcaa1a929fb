"""Explains what happened in a run and why, as data that all reports render.

Start with `structure.py`, which defines that data, and `build.py`, which lists the steps that produce it.
"""

from splitbrain.reports.story.build import StorySources, build_story
from splitbrain.reports.story.structure import Story

__all__ = ["Story", "StorySources", "build_story"]
