"""For test suites: run a plan, or a test over many seeds, from Python.

    from splitbrain import run_plan, simulate

    def test_the_store_survives_a_kill():
        run_plan({"nodes": 3, "nemesis": ["kill"], "seed": 7}).assert_valid()

    @simulate(nodes=3, nemesis=("partition",), seeds=50)
    def test_the_store_is_linearizable(checked):
        checked.assert_valid()

Like the command line, this package is an entry point and may import the rest of splitbrain. This file imports
nothing, because pytest loads the plugin beside it into every session.
"""

MARK = "splitbrain_simulation"
"""The attribute of a test function that holds its `SimulateArguments`."""
