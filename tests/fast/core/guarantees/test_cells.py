"""The rows of the matrix cover every pair of choices, also among safe rows, and every reason."""

from itertools import combinations, product

from splitbrain.guarantees.cells import Cell, choose_cells
from splitbrain.guarantees.table import AllowedViolation, GuaranteeTable

DIMENSIONS = {"copies": ("all", "one"), "sync": (True, False), "colour": ("red", "green", "blue")}
GUARANTEES = GuaranteeTable(
    DIMENSIONS,
    AllowedViolation("linearizability durability read-your-writes", "not synced", faults="power", sync=[False]),
    AllowedViolation("durability", "only one copy", faults="kill", copies=["one"]),
    faults=["kill+power"],
    guarantees=("linearizability", "durability", "read-your-writes"),
    possible=lambda options: (options["copies"], options["colour"]) != ("one", "blue"),
).narrow(DIMENSIONS, {"kill", "power"})
CHECKED = {"register": ("linearizability", "durability"), "session": ("durability", "read-your-writes")}


def list_choices(cell):
    return [*cell.configuration.items(), ("faults", cell.faults), ("workload", cell.workload)]


def find_pairs(cells):
    return {pair for cell in cells for pair in combinations(list_choices(cell), 2)}


def list_all_pairs():
    """Every pair of values of two dimensions, except the impossible one."""
    values = {
        **GUARANTEES.dimensions,
        "faults": [tuple(sorted(faults)) for faults in GUARANTEES.faults],
        "workload": list(CHECKED),
    }
    every_pair = set()
    for first, second in combinations(values, 2):
        for first_value, second_value in product(values[first], values[second]):
            every_pair.add(((first, first_value), (second, second_value)))
    return every_pair - {(("copies", "one"), ("colour", "blue"))}


def test_every_pair_of_choices_is_covered() -> None:
    assert find_pairs(choose_cells(GUARANTEES, CHECKED)) == list_all_pairs()


def test_every_safe_pair_is_covered_by_a_row_that_guarantees_everything() -> None:
    cells = choose_cells(GUARANTEES, CHECKED)
    safe_cells = [cell for cell in cells if all(guarantee.holds for guarantee in cell.guarantees.values())]
    covered = find_pairs(safe_cells)
    assert (("sync", False), ("faults", ("kill",))) in covered
    assert (("copies", "one"), ("faults", ("power",))) in covered
    assert (("sync", False), ("faults", ("power",))) not in covered
    assert (("copies", "one"), ("faults", ("kill",))) not in covered


def test_every_reason_is_covered() -> None:
    reasons = set()
    for cell in choose_cells(GUARANTEES, CHECKED):
        reasons.update((name, guarantee.reason) for name, guarantee in cell.guarantees.items())
    assert ("durability", "only one copy") in reasons
    assert {(name, "not synced") for name in GUARANTEES.guarantees} <= reasons


def test_the_rows_are_few_and_always_the_same() -> None:
    cells = choose_cells(GUARANTEES, CHECKED)
    assert cells == choose_cells(GUARANTEES, CHECKED)
    configuration_count = 2 * 2 * 3 - 2  # copies, sync and colour, without the two that have one copy and are blue
    full_size = configuration_count * 4 * 2  # times the sets of faults and the workloads
    assert len(cells) < full_size / 2
    assert not any(cell.configuration["copies"] == "one" and cell.configuration["colour"] == "blue" for cell in cells)


def test_guarantees_are_restricted_to_the_existing_ones() -> None:
    narrowed = GUARANTEES.narrow(DIMENSIONS | {"colour": ("red",)}, {"kill"})
    assert narrowed.dimensions == {"copies": ("all", "one"), "sync": (True, False), "colour": ("red",)}
    assert list(narrowed.faults) == [frozenset(), frozenset({"kill"})]
    assert {cell.configuration["colour"] for cell in choose_cells(narrowed, CHECKED)} == {"red"}


def test_a_dimension_that_the_system_does_not_have_is_left_out() -> None:
    narrowed = GUARANTEES.narrow({"copies": ("all", "one")}, set())
    assert list(narrowed.dimensions) == ["copies"]


def test_a_row_is_described_by_its_options_faults_and_workload() -> None:
    cell = Cell(workload="register", configuration={"copies": "one", "sync": True}, faults=("kill", "power"))
    assert cell.describe() == "copies=one sync=true | kill+power | register"
