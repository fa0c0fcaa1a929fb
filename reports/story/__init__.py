"""What happened in a run and why, as data that all reports render: see `structure`."""

from splitbrain.reports.story.build import StorySources, build_story
from splitbrain.reports.story.structure import Story

__all__ = ["Story", "StorySources", "build_story"]
