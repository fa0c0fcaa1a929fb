"""What the rest of splitbrain may know about an environment without importing or building it.

An entry point in the group `splitbrain.environments` names an `EnvironmentKind`:

    cloud = EnvironmentKind("Virtual machines.", "my_package.cloud:CloudEnvironment", is_remote=True)

Code asks for a property, such as `is_simulated`, and never compares an environment's name.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Literal

from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import PlanError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from splitbrain.harness.interfaces.protocols import Environment, Option
    from splitbrain.harness.plan import Setting


@dataclass(frozen=True)
class CleanupRequest:
    """What `splitbrain cleanup` asks an environment to remove.

    Attributes:
        run_id: Only what belongs to this run; None for all runs.
        everything: Also what belongs to live runs.
        images: Also the images that were built.
        options: The options that the user gave to a remote environment, such as its machines.
    """

    run_id: str | None
    everything: bool
    images: bool
    options: Mapping[str, Setting]


@dataclass(frozen=True)
class EnvironmentKind:
    """Describes an environment. Call it to build one.

    Classes and functions are given as "module:name", and imported on first use: the Docker SDK is slow to import.

    Attributes:
        summary: One sentence for `splitbrain list`.
        implementation: The class that implements `harness.interfaces.protocols.Environment`.
        takes: The arguments of its constructor.
        system_type: The class or protocol that a system must implement to run here.
        unsuitable: What to say about any other system, after its name.
        examine: A function from the options to the diagnoses of `splitbrain doctor`; "" if there is none.
        clean: A function for `splitbrain cleanup`; "" if there is none. It takes a `CleanupRequest`, removes what
            killed runs left, and yields a sentence for each thing.
        is_simulated: Runs use virtual time, and the same seed gives the same run.
        is_remote: Nodes are other machines. The user lists them, and their clocks may differ from ours.
        attaches: The servers are running already, so the environment does not start them.
    """

    summary: str
    implementation: str
    takes: tuple[Literal["seed", "base_image"], ...] = ()
    system_type: str = "builtins:object"
    unsuitable: str = "cannot run in this environment"
    examine: str = ""
    clean: str = ""
    is_simulated: bool = False
    is_remote: bool = False
    attaches: bool = False

    def __call__(self, seed: int, base_image: str | None) -> Environment:
        arguments = {"seed": seed, "base_image": base_image}
        environment: Environment = resolve_name(self.implementation)(*(arguments[name] for name in self.takes))
        return environment

    @property
    def options(self) -> tuple[Option, ...]:
        """The command-line options that the implementation declares in its class attribute `options`."""
        return getattr(resolve_name(self.implementation), "options", ())

    def can_run(self, system: object) -> bool:
        return isinstance(system, resolve_name(self.system_type))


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
    """Like `find_environment`, but an unknown name gets the defaults: a stored run may come from another plug-in."""
    if isinstance(name, str) and name in registry.names("environments"):
        return find_environment(name)
    return EnvironmentKind("", "builtins:object")


def all_environments() -> dict[str, EnvironmentKind]:
    """All installed environments by name. Simulated ones come first, because they work on every machine.

    A plug-in that cannot be loaded is left out, so that the others still work. `splitbrain list environments` says why.
    """
    kinds = {}
    for name in registry.names("environments"):
        with suppress(PlanError):
            kinds[name] = find_environment(name)
    return dict(sorted(kinds.items(), key=lambda item: not item[1].is_simulated))
