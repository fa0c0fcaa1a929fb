"""A builder of small sequential histories."""

from splitbrain.history import Header, History
from splitbrain.history.op import NEMESIS, Op

MS = 1_000_000


class Script:
    """Builds a history whose events are a millisecond apart. An operation's method returns its invocation's index."""

    def __init__(self, **header):
        header.setdefault("model", "register")
        self.header = Header(splitbrain=1, **header)
        self.events = []
        self.time = 0

    def event(self, process, type_, f, value=None, **more):
        key = None if process == NEMESIS else more.pop("key", "k")
        index = len(self.events)
        self.events.append(
            Op(index=index, time=self.time, process=process, type=type_, f=f, key=key, value=value, **more)
        )
        self.time += MS
        return index

    def wait(self, seconds):
        self.time += int(seconds * 1e9)

    def write(self, process, value, version=None, end="ok", key="k", node=None, session=None):
        begin = self.event(process, "invoke", "write", value, key=key, session=session)
        self.event(process, end, "write", value, key=key, version=version, node=node, session=session)
        return begin

    def cas(self, process, old, new, version=None, end="ok", key="k", current=()):
        begin = self.event(process, "invoke", "cas", [old, new], key=key)
        error = "mismatch" if end == "fail" else None
        self.event(process, end, "cas", [old, new, *current], key=key, version=version, error=error)
        return begin

    def read(self, process, value, version=None, end="ok", key="k", node=None, session=None):
        begin = self.event(process, "invoke", "read", key=key, session=session)
        self.event(process, end, "read", value, key=key, version=version, node=node, session=session)
        return begin

    def fault(self, verb, kind="partition", proven=True, end="ok", **figures):
        """Start or stop a fault, as `verb` says. Return the index of the completion."""
        self.event(NEMESIS, "invoke", f"{verb}-{kind}")
        details = {"fault": f"{kind}-1", "kind": kind, "nodes": ["n1"], "proven": proven, "evidence": "seen"}
        return self.event(NEMESIS, end, f"{verb}-{kind}", details | figures)

    def history(self, truncated=""):
        return History(self.header, self.events, truncated)
