"""Compare our graph algorithms with those of networkx, by the CPU time of a whole `splitbrain check`.

    python benchmarks/checkers/graphs.py                          an example history
    python benchmarks/checkers/graphs.py FILE --check sequential  any arguments of `splitbrain check`

For each use of `checkers/core/graphs.py` that the check reaches, it runs the command alternately with our function and
with networkx, and prints the median ratio. Use networkx wherever that is at most 1.05.
"""

from __future__ import annotations

import io
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import redirect_stdout, suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

from splitbrain.harness import cli

EXAMPLE = [str(Path(__file__).resolve().parents[2] / "examples/histories/read-backwards.jsonl"), "--check", "causal"]
PAIRS = 9


def _walk_topologically(successors: list[list[int]], ranks: list[int]) -> Iterator[int]:
    import networkx as nx

    graph = nx.DiGraph(dict(enumerate(map(list, successors))))
    with suppress(nx.NetworkXUnfeasible):
        yield from nx.lexicographical_topological_sort(graph, key=ranks.__getitem__)


def _walk_components(starts: list[int], ends: list[int], targets: list[int]) -> Iterator[list[int]]:
    import networkx as nx

    graph = nx.DiGraph({node: targets[start : ends[node]] for node, start in enumerate(starts)})
    return map(list, nx.strongly_connected_components(graph))


def _find_shortest_path(start: int, edges_from: Callable[[int], Any], is_goal: Callable[[int], bool]) -> list[Any]:
    import networkx as nx

    root = "start"  # a copy of the start, so that a path can return to it
    labels = {}

    def list_neighbors(node: Any) -> Iterator[int]:
        for target, label in edges_from(start if node == root else node):
            labels.setdefault(target, label)
            yield target

    paths: dict[Any, list[Any]] = {root: []}
    for node, target in nx.generic_bfs_edges(nx.DiGraph(), root, list_neighbors, depth_limit=sys.maxsize):
        paths[target] = [*paths[node], labels[target]]
        if is_goal(target):
            return paths[target]
    return []


WITH_NETWORKX = {
    "walk_topologically": _walk_topologically,
    "walk_components": _walk_components,
    "find_shortest_path": _find_shortest_path,
}


def check(arguments: list[str], module: str = "core", function: str = "") -> tuple[int, float]:
    """Check with networkx in place of `function`, if given. Return the exit code, and the process's CPU seconds."""
    user = import_module(f"splitbrain.checkers.{module}")  # on both sides: the order of imports affects the time
    if function:
        setattr(user, function, WITH_NETWORKX[function])
    with redirect_stdout(io.StringIO()):
        code = cli.main(["check", *arguments])
    return code, time.process_time()


def find_uses(arguments: list[str]) -> list[tuple[str, str]]:
    """List the modules that call a graph function during the check, each with that function."""
    uses = set()
    graphs = import_module("splitbrain.checkers.core.graphs")

    def record(function: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        caller = sys._getframe(1).f_globals["__name__"]
        uses.add((caller.removeprefix("splitbrain.checkers."), function.__name__))
        return function(*args, **kwargs)

    for name in WITH_NETWORKX:
        setattr(graphs, name, partial(record, getattr(graphs, name)))
    check(arguments)
    return sorted(uses)


def main() -> None:
    """Print one line for each use."""
    arguments = sys.argv[1:] or EXAMPLE
    if "--help" in arguments:
        print(__doc__)
        return
    with ProcessPoolExecutor(max_workers=1, max_tasks_per_child=1) as fresh_process:
        for module, function in fresh_process.submit(find_uses, arguments).result():
            ratios = []
            for _ in range(PAIRS):
                our_code, our_s = fresh_process.submit(check, arguments, module).result()
                code, networkx_s = fresh_process.submit(check, arguments, module, function).result()
                assert code == our_code, "the verdicts differ"
                ratios.append(networkx_s / our_s)
            spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
            print(f"{module:<26} {function:<19} {our_s:6.2f} s  ratio {statistics.median(ratios):.2f} ({spread})")


if __name__ == "__main__":
    main()
