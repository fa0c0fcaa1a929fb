"""The interface of a workload: its client operations, their meaning, and their checkers. Workloads do no I/O."""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import TYPE_CHECKING, Self

from splitbrain.generator import Generator, clients, stagger
from splitbrain.history import Header
from splitbrain.history.op import Op
from splitbrain.interfaces.clients import LARGE_VALUE
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.interfaces.protocols import Client, Option
from splitbrain.plan import Plan, Setting
from splitbrain.workloads.client_examples import Example
from splitbrain.workloads.data import VALUE_BYTES
from splitbrain.workloads.padding import PaddedValues, Padding, count_bulk_values
from splitbrain.workloads.read_back import FinalRead
from splitbrain.workloads.roles import Roles

if TYPE_CHECKING:  # `run --help` loads a workload, and must not wait for the checkers
    from splitbrain.checkers.core.protocol import Checker


class Workload:
    """A generator of client operations, with its model, final reads and checkers. Subclass it.

    Attributes:
        name: The name for `--workload`.
        summary: One line for `splitbrain list workloads`.
        operations: The `f` values that it can send.
        optional_operations: The operations that it omits if a system does not support them; the run's report notes
            this. A system that does not support the other operations is rejected.
        operation_by_option: By option, the operation that non-default values require. If a plan sets the
            option, this is one more optional operation.
        repeated_value_options: The options that make it write a value twice. Hunts avoid them with checkers that need
            unique writes.
        examples: Its messages, with the expected responses. They document it, and client programs are checked with
            them.
        omitted_operations: The optional operations that its generators must not send; set by `without`.
        options: Its command-line options.
        hunt_options: The values that `splitbrain hunt` tries for some of these options, by name; the most usual first.
        contention_options: The option values that maximize contention. Hunts try them together.
        mixed_options: The option values that add all its types of operations and data. Long runs prefer them.
        limits_own_rate: Whether its generator limits itself to the plan's rate.
        has_sessions: False if session guarantees do not apply to it, although they do to its model.
        switches_nodes: Whether its sessions read from nodes that it chooses, in order to test replicas.
        compares_replicas: Whether the replicas are compared on the keys that it changes. Each change must name its key,
            a read of that key must change nothing, and a change of an unused key must be harmless.
        reads_ranges: Whether its transactions read ranges of keys, so that the system must support that.
        large_values_per_key: How many large values one key may hold. They share the system's limit for one value.
    """

    name: str
    summary: str
    operations: frozenset[str]
    options: tuple[Option, ...]
    hunt_options: Mapping[str, Sequence[Setting]] = MappingProxyType({})
    contention_options: Mapping[str, Setting] = MappingProxyType({})
    mixed_options: Mapping[str, Setting] = MappingProxyType({})
    optional_operations: frozenset[str] = frozenset()
    operation_by_option: Mapping[str, str] = MappingProxyType({})
    repeated_value_options: frozenset[str] = frozenset()
    examples: Sequence[Example] = ()
    omitted_operations: frozenset[str] = frozenset()
    limits_own_rate: bool = False
    has_sessions: bool = True
    switches_nodes: bool = False
    compares_replicas: bool = False
    reads_ranges: bool = False
    large_values_per_key: int = 1

    @property
    def allows_further_writes(self) -> bool:
        """Whether its writes may be sent again after the final reads, by a new client, to see if they work."""
        return self.compares_replicas

    def check_plan(self, plan: Plan) -> None:
        """Raise `PlanError` if the plan lacks something that the workload needs."""

    def limit_waiting_s(self, plan: Plan) -> float:
        """Return how long its final reads may wait for data that is late."""
        return 0.0

    def find_needed(self, plan: Plan) -> frozenset[str]:
        """Find the operations that a system must have to run this plan."""
        return self.operations - self.optional_operations

    def find_optional(self, plan: Plan) -> frozenset[str]:
        """Find the operations that this plan uses if the system has them."""
        wanted = [operation for option, operation in self.operation_by_option.items() if plan.options.get(option)]
        return self.optional_operations.union(wanted)

    def wrap_client(self, client: Client, plan: Plan, value_bytes_max: int) -> Client:
        """Wrap a client to translate the history's operations for the system. By default, apply `--value-bytes`.

        Args:
            value_bytes_max: The largest value that the system accepts, in bytes.
        """
        value_bytes = self.find_value_bytes(plan)
        if not value_bytes:
            return client
        padding = Padding(
            bytes_max=min(value_bytes, max(1, value_bytes_max // self.large_values_per_key)),
            rate=plan.rate * plan.nodes,  # each replica stores the value
            seed=plan.seed,
            bulk_count=count_bulk_values(value_bytes, is_simulated=environment_traits(plan.on).is_simulated),
        )
        return PaddedValues(client, padding)

    def find_value_bytes(self, plan: Plan) -> int:
        """Return `--value-bytes`; 0 if the system takes no large values."""
        return 0 if LARGE_VALUE in self.omitted_operations else int(plan.options.get(VALUE_BYTES.name, 0))

    def without(self, operations: frozenset[str]) -> Self:
        """Return a copy that sends none of these optional operations."""
        changed = copy.copy(self)
        vars(changed)["omitted_operations"] = operations  # most workloads are frozen
        return changed

    def header(self, plan: Plan) -> Header:
        """Build the first line of the history, which names the model and its initial state."""
        raise NotImplementedError

    def generator(self, plan: Plan) -> Generator:
        """Generate the main phase's operations. `paced` applies the rate, and the controller the time limit."""
        raise NotImplementedError

    def roles(self, plan: Plan) -> Roles:
        """Return which workers use a short timeout or only read. By default, all use the plan's timeout."""
        return Roles()

    def paced(self, plan: Plan) -> Generator:
        """Run `generator` at the plan's rate. The result also receives the events of the nemesis."""
        work = self.generator(plan)
        if not self.limits_own_rate:
            work = stagger(1.0 / plan.rate, work)
        return clients(work)

    def find_latest_write(self, events: Sequence[Op]) -> FinalRead | None:
        """Find a read that shows whether a node has caught up, so that the quiet period can end early."""
        return None

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Generate the reads that run after the final heal and the quiet period. They detect lost writes.

        Args:
            events: The history so far, including the events of the nemesis.
        """
        raise NotImplementedError

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        """Create the checkers for the history."""
        raise NotImplementedError
