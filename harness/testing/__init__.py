"""For test suites: run a plan, or a test over many seeds, from Python.

docs/how-to/pytest.md has examples.

Like the command line, this package is an entry point and may import the rest of splitbrain. This file imports
nothing, because pytest loads the plugin beside it into every session.
"""

MARK = "splitbrain_simulation"
"""The attribute of a test function that holds its `SimulateArguments`."""
