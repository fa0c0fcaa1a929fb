"""The rules by which a finding is new, open, flaky, known, resolved or untested."""

from __future__ import annotations

import random
from datetime import date, timedelta

from msgspec.structs import replace

from splitbrain.archive.known_findings import KnownFinding
from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.archive.triage import RESOLVED_AFTER, Triage, triage

FIRST = date(2026, 11, 19)
STORE = RunConfiguration("store", "register", "sim")


def nightly(number: int) -> str:
    return (FIRST + timedelta(days=number)).isoformat()


def run(
    number: int, *anomalies: str, fault: str = "kill", seed: int = 1, guaranteed: bool | None = True, **more
) -> Record:
    """The record of a run in the nightly run `number`. `more` has further fields of `Record`."""
    configuration = more.pop("configuration", STORE)
    default_outcome = "violation" if anomalies else "valid"
    return Record(
        run=f"{configuration.key}/{fault}-{number}-{seed}",
        at=f"{nightly(number)}T02:{seed:02}:00+00:00",
        configuration=configuration,
        faults=(fault,),
        outcome=more.pop("outcome", default_outcome),
        findings=tuple(RecordedAnomaly(name, f"{name} happened", guaranteed=guaranteed) for name in anomalies),
        seed=seed,
        **more,
    )


def list_states(triaged: Triage) -> dict[tuple[str, str], str]:
    return {(finding.fault, finding.anomaly): finding.state for finding in triaged.findings}


def test_twenty_regressions_in_thirty_nightlies_are_each_new_once_then_open_then_resolved() -> None:
    rng = random.Random(20)
    kinds = ("partition", "kill", "pause", "clock")
    configurations = [RunConfiguration("store", "register", "sim", {"read": f"r{number}"}) for number in range(5)]
    seeded = []
    for configuration in configurations:
        for fault in kinds:
            begin = rng.randint(1, 12)
            seeded.append((configuration, fault, range(begin, begin + rng.randint(2, 7))))

    unguaranteed = RunConfiguration("store", "register", "sim", {"replication": "async"})
    records: list[Record] = []
    states_by_finding: dict[str, list[str]] = {}
    for tonight in range(30):
        for configuration, fault, broken_nightlies in seeded:
            broken = ("lost-write",) if tonight in broken_nightlies else ()
            for seed in (1, 2, 3):
                records.append(run(tonight, *broken, fault=fault, seed=seed, configuration=configuration))
        records.append(run(tonight, "stale-read", guaranteed=False, configuration=unguaranteed))
        triaged = triage(records)
        for finding in triaged.findings:
            states_by_finding.setdefault(finding.id, []).append(finding.state)
        assert {finding.state for finding in triaged.findings if finding.configuration == unguaranteed} == {"known"}

    timelines = [timeline for timeline in states_by_finding.values() if "known" not in timeline]
    assert len(timelines) == 20
    for timeline in timelines:
        assert timeline == sorted(timeline, key=("new", "open", "resolved").index), "never back to an earlier state"
        assert timeline.count("new") == 1
        assert {"open", "resolved"} <= set(timeline)


def test_a_failure_on_some_seeds_is_flaky_with_its_failure_rate() -> None:
    records = []
    for number in range(4):
        records += [run(number, seed=1), run(number, seed=2), run(number, "stale-read", seed=3)]
    [finding] = triage(records).findings
    assert finding.state == "flaky"
    assert finding.failed == 4
    assert finding.runs == 12
    assert finding.since == nightly(0)


def test_a_failure_that_stopped_is_open_until_enough_nightlies_tested_it() -> None:
    records = [run(0, "lost-write"), run(1, "lost-write")]
    records += [run(number) for number in range(2, RESOLVED_AFTER + 1)]
    assert list_states(triage(records)) == {("kill", "lost-write"): "open"}
    other = [run(number, fault="pause") for number in range(RESOLVED_AFTER + 1, 20)]
    assert list_states(triage([*records, *other])) == {("kill", "lost-write"): "open"}, "other faults resolve nothing"
    assert list_states(triage([*records, run(20)])) == {("kill", "lost-write"): "resolved"}


def test_a_failure_is_new_again_after_thirty_nightlies_without_it() -> None:
    records = [run(0, "lost-write"), *(run(number) for number in range(1, 30))]
    assert list_states(triage([*records, run(30, "lost-write")])) == {("kill", "lost-write"): "new"}
    assert [finding.word for finding in triage([*records[:-1], run(29, "lost-write")]).findings] == ["regression"]


def test_a_resolved_finding_that_returns_is_a_regression_for_one_nightly() -> None:
    def list_words(clean_nightlies: int, *more: Record, marks: tuple[KnownFinding, ...] = ()) -> list[str]:
        clean_runs = [run(number + 1) for number in range(clean_nightlies)]
        records = [run(0, "lost-write"), *clean_runs, run(20, "lost-write"), *more]
        return [finding.word for finding in triage(records, marks).findings]

    assert list_words(RESOLVED_AFTER - 1) == ["flaky"]
    assert list_words(RESOLVED_AFTER) == ["regression"]
    assert list_words(RESOLVED_AFTER, run(20, "lost-write", seed=2, nightly=f"{nightly(20)}T020200")) == ["regression"]
    assert list_words(RESOLVED_AFTER, run(21, "lost-write")) == ["open"]
    mark = KnownFinding(configuration=STORE.key, fault="kill", anomaly="lost-write", reason="rare")
    assert list_words(RESOLVED_AFTER, marks=(mark,)) == ["known"]


def test_a_finding_is_resolved_only_while_each_of_its_clean_nightlies_has_a_verdict() -> None:
    records = [run(0, "lost-write"), *(run(number + 1) for number in range(RESOLVED_AFTER))]
    assert triage(records).of("resolved")
    for number in range(1, len(records)):
        for replacement in ([], [run(number, outcome="untested", decided=0)], [run(number, fault="pause")]):
            assert not triage([*records[:number], *replacement, *records[number + 1 :]]).of("resolved")


def test_a_finding_stays_new_when_its_nightly_is_repeated_even_after_midnight() -> None:
    first = replace(run(0, "lost-write"), at=f"{nightly(0)}T23:00:00+00:00")
    assert list_states(triage([first, run(1, "lost-write")])) == {("kill", "lost-write"): "new"}
    assert list_states(triage([first, run(1, "lost-write"), run(2, "lost-write")])) == {("kill", "lost-write"): "open"}


def test_a_triaged_finding_is_known_with_its_reason_and_others_stay_new() -> None:
    records = [run(0), run(1, "lost-write", "stale-read")]
    mark = KnownFinding(
        configuration=STORE.key, fault="kill", anomaly="lost-write", reason="until 2.0", link="https://x.org"
    )
    triaged = triage(records, [mark])
    assert list_states(triaged) == {("kill", "lost-write"): "known", ("kill", "stale-read"): "new"}
    assert [(finding.why, finding.link) for finding in triaged.of("known")] == [("until 2.0", "https://x.org")]


def test_an_untested_finding_dates_from_the_first_run_without_a_verdict() -> None:
    def untested(number: int) -> Record:
        return run(number, outcome="untested", decided=0, headline="Proves nothing", reason="nobody wrote")

    [finding] = triage([run(0), untested(1), untested(2)]).findings
    assert finding.state == "untested"
    assert finding.since == nightly(1)
    assert finding.why == "nobody wrote"
    assert not triage([untested(0), run(1)]).findings


def test_missing_nightlies_and_combinations_that_are_no_longer_tested_are_named() -> None:
    triaged = triage([run(0), run(1), run(1, fault="pause"), run(4)])
    assert triaged.missing == (nightly(2), nightly(3))
    assert triaged.dropped == ((STORE.key, "pause"),)
    assert triage([]) == Triage()


def test_a_new_finding_names_the_last_run_that_passed() -> None:
    [finding] = triage([run(0), run(1), run(2, "lost-write")]).findings
    assert finding.good == run(1)
    assert finding.example == run(2, "lost-write")


def test_an_allowed_failure_does_not_hide_a_violated_guarantee() -> None:
    broken = run(1, "lost-write", seed=2)
    for records in (
        [broken, run(1, "lost-write", seed=3, guaranteed=False)],
        [run(1, "lost-write", guaranteed=False), broken],
        [run(0, "lost-write", guaranteed=False), broken],
    ):
        [finding] = triage(records).findings
        assert (finding.state, finding.example) == ("new", broken)


def test_one_load_or_version_is_not_evidence_for_another() -> None:
    usual = [run(0, seed=seed, variant={"system": "store@2"}) for seed in (1, 2, 3)]
    untested = run(0, outcome="untested", decided=0, reason="Too few.", variant={"system": "store@1", "rate": 1.0})
    [finding] = triage([*usual, untested]).findings
    assert (finding.state, finding.why) == ("untested", "With rate 1, system store@1: Too few.")
    assert not triage([*usual, replace(untested, variant=usual[0].variant)]).findings


def test_an_untested_nightly_resolves_nothing() -> None:
    records = [run(0, "lost-write")]
    for number in range(1, RESOLVED_AFTER + 1):
        records.append(run(number))
        records += [run(number, "stale-read", guaranteed=False, decided=0, seed=seed) for seed in (2, 3)]
    assert list_states(triage(records)) == {
        ("kill", "lost-write"): "open",
        ("kill", "stale-read"): "known",
        ("kill", ""): "untested",
    }
