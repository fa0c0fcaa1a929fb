"""The promises of an imaginary system with three options and two faults."""

from typing import ClassVar

from splitbrain.harness.promises import Promise


class MadePromises:
    dimensions: ClassVar = {"copies": ("all", "one"), "sync": (True, False), "colour": ("red", "green", "blue")}
    workloads = ("register", "session")
    guarantees = ("linearizability", "durability", "read-your-writes")
    faults = (frozenset(), frozenset({"kill"}), frozenset({"power"}), frozenset({"kill", "power"}))

    def possible(self, configuration):
        return not (configuration["copies"] == "one" and configuration["colour"] == "blue")

    def promise(self, configuration, faults, guarantee, kind=None):
        if not configuration["sync"] and "power" in faults:
            return Promise(False, "not synced")
        if configuration["copies"] == "one" and "kill" in faults and guarantee == "durability":
            return Promise(False, "only one copy")
        return Promise(True, "all is well")


JUDGED = {"register": ("linearizability", "durability"), "session": ("durability", "read-your-writes")}
