"""States what the trials showed. No fault is called necessary, since trials that pass cannot prove that."""

from __future__ import annotations

from collections.abc import Iterator

from splitbrain.base.words import format_count
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.shrink.experiments import FEW_FAULTS, Candidate, Experiments
from splitbrain.harness.shrink.suspects import Suspects, describe_fault
from splitbrain.harness.shrink.trials import ShrinkTrials


def describe_trials(trials: ShrinkTrials) -> tuple[str, ...]:
    """Return sentences on the remaining faults, on how often they fail, and on the trials without each of them."""
    best = trials.best
    if best is None:
        return (_describe_no_result(trials),)
    subject = "Without any fault, it"
    if best.faults:
        subject = f"Reduced from {format_count(len(trials.suspects), 'fault')} to {len(best.faults)}"
        if len(best.faults) <= FEW_FAULTS:
            subject += f": {', then '.join(map(describe_fault, best.faults))}"
        subject += ". Repeated, that" if trials.build_final_plan(best).repeat_faults else ". That"
    sentences = [f"{subject} fails {_describe_rate(trials, best)}."]

    if len(best.faults) <= FEW_FAULTS and (controls := list(_describe_controls(trials.experiments, best))):
        count = trials.experiments.counts[best]
        own = f"{count.failures}/{count.runs} with the same faults"
        sentences.append(f"Trials of {best.length_s:g} s that failed: {own}, {', '.join(controls)}.")
    if best.faults and not trials.is_complete:
        sentences.append("The search was cut short, so fewer faults may suffice.")
    return tuple(sentences)


def _describe_no_result(trials: ShrinkTrials) -> str:
    runs = format_count(trials.runs, "trial")
    advice = " A longer --time-limit may help." if trials.time_left_s <= 0 else ""
    if others := sum(count.others for count in trials.experiments.counts.values()):
        advice += f" {format_count(others, 'trial')} showed another anomaly, which --anomaly can select."
    if not trials.runs:
        return f"It was not shrunk, because no trial finished.{advice}"
    if trials.test.environment.is_simulated:
        return f"No smaller plan failed in {runs}, so all faults stay.{advice}"
    return f"It was not shrunk, because it did not reproduce in {runs}. It is still a violation.{advice}"


def _describe_rate(trials: ShrinkTrials, best: Candidate) -> str:
    searched = trials.experiments.counts[best]
    confirmed = trials.confirmation
    if not confirmed.runs:
        return f"in {searched.failures} of {format_count(searched.runs, 'trial')} (not confirmed by fresh runs)"
    if trials.test.environment.is_simulated and confirmed.failures:
        return f"with {searched.failures} of {format_count(searched.runs, 'seed')}, and always with the plan's seed"
    length_s = trials.build_final_plan(best).time_limit_s
    rate = f"in {confirmed.failures} of {format_count(confirmed.runs, 'run')} of up to {length_s:g} s"
    return rate if 2 * confirmed.failures >= confirmed.runs else f"{rate}, which is too rare for a reliable test"


def _describe_controls(experiments: Experiments, best: Candidate) -> Iterator[str]:
    """Yield the count of each candidate that was tried, and differs from the best one in one fault."""
    suspects = best.suspects
    kinds = [suspect.planned.kind for suspect in suspects]
    for index, suspect in enumerate(suspects):
        kind = kinds[index]
        name = f"fault {index + 1}" if kinds.count(kind) > 1 else f"the {_name_kind(kind)}"
        replacements: dict[str, Suspects] = {f"without {name}": ()}
        for milder in suspect.list_milder():
            if milder.planned.kind == kind:
                replacements[f"without the trigger of {name}"] = (milder,)
            else:
                replacements[f"with a {_name_kind(milder.planned.kind)} for {name}"] = (milder,)
        for label, replacement in replacements.items():
            control = (*suspects[:index], *replacement, *suspects[index + 1 :])
            count = experiments.counts[experiments.build(control, best.length_s)]
            if count.runs:
                others = f" ({count.others} showed another anomaly)" if count.others else ""
                yield f"{count.failures}/{count.runs} {label}{others}"


def _name_kind(kind: str) -> str:
    return find_fault(kind).noun or kind
