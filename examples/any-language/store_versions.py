"""A small store in two versions, of which the second misreads the files of the first.

    python3 store_versions.py VERSION NODE PORT PEERS DATA      VERSION is 1, 2 or 2.1

Version 1 logs a write as a JSON list, and version 2 as an object. Version 2 takes a line that it does not understand
for a torn write, and skips it. Each version is correct in isolation. Version 2.1 reads both forms.

The first node of PEERS is always the leader. Everything else is in store.py.
"""

import json
import os
import sys

import store as first


class SecondNode(first.Node):
    """A node of version 2."""

    def recover(self):
        self.log.seek(0)
        for line in self.log:
            try:
                key, entry = self.parse(json.loads(line))
            except (ValueError, TypeError):
                continue  # the bug: this also skips every line of version 1
            self.apply(key, entry)

    def parse(self, record):
        """Return the key and the entry of a line of the log."""
        return record["key"], first.Entry(value=record["value"], revision=record["revision"])

    def format(self, key, entry):
        return json.dumps({"key": key, "value": entry.value, "revision": entry.revision})


class RepairedNode(SecondNode):
    """A node of version 2.1."""

    def parse(self, record):
        if isinstance(record, list):
            key, value, revision = record
            return key, first.Entry(value=value, revision=revision)
        return super().parse(record)


VERSIONS = {"1": first.Node, "2": SecondNode, "2.1": RepairedNode}

if __name__ == "__main__":
    os.environ["FIXED"] = "1"  # without the bug of the other example
    version = sys.argv.pop(1)
    first.main(VERSIONS[version])
