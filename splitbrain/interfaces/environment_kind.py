"""Metadata about an environment, available without importing or building it.

An entry point in the group `splitbrain.environments` names an `EnvironmentKind`:

    cloud = EnvironmentKind("Virtual machines.", "my_package.cloud:CloudEnvironment", is_remote=True)

Code tests a property, such as `is_simulated`, and never compares an environment's name.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from pkgutil import resolve_name
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Literal

from splitbrain.base import clock, registry
from splitbrain.base.errors import PlanError
from splitbrain.interfaces.progress import ProgressCallback, ignore_progress
from splitbrain.interfaces.protocols import Simulated
from splitbrain.plan.groups import Group

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Mapping, Sequence
    from contextlib import AbstractAsyncContextManager

    from splitbrain.base.undo_log import UndoLog
    from splitbrain.interfaces.protocols import Cluster, Option
    from splitbrain.interfaces.system import Deployment
    from splitbrain.plan import Setting
    from splitbrain.plan.plan import Service


class Environment:
    """A place where nodes run. Each environment is a subclass.

    Attributes:
        name: The name of its entry point.
        options: Its command-line options. `cluster` receives their values together with the system's.
        report_progress: Receives progress reports while a cluster is prepared; building images takes minutes.
        outlasts_crashes: The `FaultKind.uses` of the disk faults that stay while a server crashes and starts again.
        needs: The subset of `faults` that the plan uses. Slow or intrusive features are set up only if needed.
        system: The system under test, for validation that depends on it; None without a plan.
        groups: Those of the plan. `cluster` adds their nodes to those that it is given.
        undo_log: The run's undo log, for changes to the user's system; None outside a run.
    """

    name: str = ""
    options: tuple[Option, ...] = ()
    report_progress: ProgressCallback = staticmethod(ignore_progress)
    outlasts_crashes: frozenset[str] = frozenset()
    needs: frozenset[str] = frozenset()
    system: Deployment | None = None
    groups: Mapping[str, Group] = MappingProxyType({})
    undo_log: UndoLog | None = None

    @property
    def faults(self) -> frozenset[str]:
        """Its fault interfaces ("net", "processes", "clocks", "disks"), CAPABILITIES, CRASH_POINTS and CLIENTS."""
        return frozenset()

    def cluster(
        self, system: Deployment, nodes: Sequence[str], options: Mapping[str, Any], run_id: str
    ) -> AbstractAsyncContextManager[Cluster]:
        """Return a context manager that starts `system` on the named `nodes`.

        On exit it removes everything that it created, in reverse order, also after a failure.

        Args:
            options: The system's and the environment's options, by name.
            run_id: Labels what is created, so that `splitbrain cleanup` can find it.

        Raises:
            InfrastructureError: On entry. Provisioning failed; the message includes a remedy.
        """
        raise NotImplementedError

    def enter_namespace(self) -> None:
        """Re-execute this program in a namespace, if that gives it privileges that this environment needs."""

    def explain_unusable(self, options: Mapping[str, Any]) -> str | None:
        """Return why it cannot start with these options and what to do about it; None if it can start."""
        return None

    def find_unavailable(self, options: Mapping[str, Any]) -> Mapping[str, str]:
        """Return "problem; remedy" for each fault requirement that is unavailable here with these options.

        A key is a fault interface, a capability, CRASH_POINTS, POWER_OFF, or an entry of `FaultKind.uses`.
        """
        return {}

    def count_machines(self, options: Mapping[str, Any]) -> int:
        """Return the number of existing machines that these options name; 0 if it creates its own nodes."""
        return 0

    def list_services(self, options: Mapping[str, Any]) -> tuple[Service, ...]:
        """Return the service of each node, those of groups last; () if these options give no roles."""
        return ()

    def list_targets(self, options: Mapping[str, Any]) -> Sequence[str]:
        """List the existing systems that a run would modify; empty if it creates its own cluster.

        Before a run, the leftover faults of every finished run that shares one of these names are healed.
        """
        return ()

    def register_secrets(self, options: Mapping[str, Any]) -> None:
        """Register the credentials that the user's servers hold, and so may log, with `base/redaction.py`."""

    def check_options(self, system: Deployment, options: Mapping[str, Any]) -> None:
        """Raise `PlanError` if the system cannot run with these options, on any machine."""

    def describe_source(self, system: Deployment, options: Mapping[str, Any]) -> list[str]:
        """Return lines for `--dry-run` that describe where the server binaries come from, if there is a choice."""
        return []

    def preloads_clocks(self, options: Mapping[str, Any]) -> bool:
        """Whether clock faults load libfaketime into the servers, with a plan's options."""
        return False

    def choose_options_for_faults(self) -> Mapping[str, Setting]:
        """Return the options with which a system gets the most fault types here. Hunts start from them."""
        return {}

    def preflight(self, system: Deployment) -> None:
        """Check quickly whether it can run the system here, without starting anything.

        Raises:
            InfrastructureError: A prerequisite is missing. The message includes a remedy.
        """

    def new_event_loop(self) -> asyncio.AbstractEventLoop:
        """Create the event loop of one run. Its cluster, clients, interpreter and nemesis all share it."""
        import asyncio  # here, since it would slow the start of `splitbrain check`

        return asyncio.new_event_loop()

    def now_ns(self) -> int:
        """Read this environment's monotonic clock, which is virtual on `sim`."""
        return clock.monotonic_ns()


@dataclass(frozen=True)
class CleanupRequest:
    """The resources that `splitbrain cleanup` requests an environment to remove.

    Attributes:
        run_id: Only the resources of this run; None for all runs.
        everything: Also the resources of live runs.
        images: Also the images that were built.
        options: The options that the user gave to a remote environment, such as its machines.
        skipped: The environment adds the ids of the runs that it left alone, because they may be alive.
        report_manual: Gets a message for each leftover that only the user can remove; None keeps these for later.
    """

    run_id: str | None
    everything: bool
    images: bool
    options: Mapping[str, Setting]
    skipped: set[str] = field(default_factory=set)
    report_manual: Callable[[str], None] | None = None


@dataclass(frozen=True)
class EnvironmentKind:
    """Describes an environment. Call it to build one.

    Classes and functions are given as "module:name", and imported on first use: the Docker SDK is slow to import.

    Attributes:
        summary: One sentence for `splitbrain list`.
        implementation: The class that implements `Environment`.
        takes: The arguments of its constructor.
        examine: A function from the options to the diagnoses of `splitbrain doctor`; "" if there is none.
        clean: A function for `splitbrain cleanup`; "" if there is none. It takes a `CleanupRequest`, removes the
            leftovers of killed runs, and yields a message for each.
        is_simulated: Runs use virtual time, and the same seed gives the same run.
        is_remote: Nodes are other machines. The user lists them, and their clocks may differ from ours.
        attaches: The servers are running already, so the environment does not start them.
        may_have_users: The servers may serve others too, so they get large values only if the user asks for that.
        has_containers: Each node is a container, in which the commands of faults can run. Plans may have groups.
    """

    summary: str
    implementation: str
    takes: tuple[Literal["seed", "base_image"], ...] = ()
    examine: str = ""
    clean: str = ""
    is_simulated: bool = False
    is_remote: bool = False
    attaches: bool = False
    may_have_users: bool = False
    has_containers: bool = False

    def __call__(self, seed: int, base_image: str | None) -> Environment:
        available = {"seed": seed, "base_image": base_image}
        arguments = [available[name] for name in self.takes]
        environment: Environment = resolve_name(self.implementation)(*arguments)
        return environment

    @property
    def options(self) -> tuple[Option, ...]:
        """The command-line options that the implementation declares in its class attribute `options`."""
        return getattr(resolve_name(self.implementation), "options", ())

    def why_unsuitable(self, system: Deployment) -> str:
        """Return why the system cannot run here, as a clause that follows its name; "" if it can."""
        if self.is_simulated:
            return "" if isinstance(system, Simulated) else "cannot run in the simulation"
        if self.attaches or system.has_start:
            return ""
        return "cannot start real servers: it has no method `start`"


def find_environment(name: str) -> EnvironmentKind:
    """Look up an environment by name.

    Raises:
        PlanError: There is none, or something else is registered under this name.
    """
    kind = registry.load("environments", name)
    if not isinstance(kind, EnvironmentKind):
        raise PlanError(f"The environment {name!r} is registered as {kind!r}, which is not an EnvironmentKind.")
    return kind


def environment_traits(name: object) -> EnvironmentKind:
    """Like `find_environment`, but an unknown name gets the defaults: a stored run may come from another plugin."""
    if isinstance(name, str) and name in registry.names("environments"):
        return find_environment(name)
    return EnvironmentKind(summary="", implementation="builtins:object")


def all_environments() -> dict[str, EnvironmentKind]:
    """Return the installed environments by name. Simulated ones come first, because they work on every machine.

    A plugin that cannot be loaded is left out, so that the others still work. `splitbrain list environments` says why.
    """
    kinds = {}
    for name in registry.names("environments"):
        with suppress(PlanError):
            kinds[name] = find_environment(name)
    simulated = {name: kind for name, kind in kinds.items() if kind.is_simulated}
    return simulated | kinds
