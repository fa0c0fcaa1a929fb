"""The base class of objects that follow a run as it happens, such as the live panel or a sampler of node states."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from splitbrain.history.op import Op
    from splitbrain.interfaces.environment_kind import Environment
    from splitbrain.interfaces.protocols import Cluster


class Observer:
    """Follows a run. Every method does nothing by default. Most are called on the event loop, so they must be quick."""

    def on_start(self, environment: Environment) -> None:
        """The run begins. Nothing has been started yet."""

    def on_phase(self, name: str) -> None:
        """A phase begins, from "provision" to "analyze"."""

    def on_cluster(self, cluster: Cluster) -> None:
        """Called when the cluster is ready, before any client has used it."""

    def on_event(self, op: Op) -> None:
        """An event was recorded in the history."""

    def on_checker(self, name: str) -> None:
        """A checker begins."""

    def on_progress(self, text: str) -> None:
        """The current checker reports its progress."""

    def on_warning(self, text: str) -> None:
        """A client library logged a warning. May be called from any thread."""
