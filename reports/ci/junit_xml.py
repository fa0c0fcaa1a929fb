"""Totals and serializes a JUnit suite, for the reports of both runs and nightly runs."""

from __future__ import annotations

from collections.abc import Mapping
from xml.etree import ElementTree


def add_outcome_counts(suite: ElementTree.Element) -> None:
    """Record in the suite how many of its cases failed, had an error, or were skipped."""
    cases = suite.findall("testcase")
    for name, tag in (("failures", "failure"), ("errors", "error"), ("skipped", "skipped")):
        count = sum(case.find(tag) is not None for case in cases)
        suite.set(name, str(count))


def serialize_suite(suite: ElementTree.Element, root_attributes: Mapping[str, str]) -> bytes:
    """Wrap the suite in a root element named "splitbrain", and return the document as UTF-8."""
    root = ElementTree.Element("testsuites", {**root_attributes, "name": "splitbrain"})
    root.append(suite)
    ElementTree.indent(root)
    document: bytes = ElementTree.tostring(root, encoding="utf-8", xml_declaration=True)
    return document + b"\n"
