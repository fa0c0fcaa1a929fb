"""HTTP services with random response formats and a known truth get the right verdict, in virtual time."""

import asyncio
import json
import random
import string
from collections import Counter
from dataclasses import replace

import msgspec
import pytest

from splitbrain.base import registry
from splitbrain.harness.clients import http_trial
from splitbrain.harness.clients.http import Response
from splitbrain.harness.clients.http_session import HttpSession
from splitbrain.harness.clients.urls import find_url_clients
from splitbrain.harness.runs.execute import execute
from splitbrain.interfaces.lifecycle import Lifecycle
from tests.support.scripted_service import Service, build_plan, build_test, now_s

OMITTED = object()
CHANGES = {"register": "write", "append": "append", "set": "add", "counter": "increment"}


class Api:
    """While n3 is down, it rejects some requests with status 200. A lossy one then forgets its data."""

    def __init__(self, seed, **fixed):
        dice = self.dice = random.Random(seed)
        self.seed = seed
        self.workload = dice.choice(list(CHANGES))
        self.is_lossy = dice.random() < 0.5
        self.omits_lost_value = dice.random() < 0.1
        self.names_leader = dice.random() < 0.05
        self.rejected_share = dice.choice([0, 0.05, 0.1, 0.2] * 5 + [1])
        self.absent_status = dice.choice([200, 404])
        self.noise = dice.sample(["id", "seconds", "node", "key", "version", "constant", "optional"], dice.randrange(5))
        word = self.choose_word
        self.results = dice.choice(  # of a first write, of other successes, and of errors
            [
                (0, 0, 5),
                (1, 2, 0),
                (True, True, False),
                (False, False, True),
                (word(), word(), word()),
                (None, None, word()),
                ([], [], [word()]),
                ([1], [1], [1, word()]),
                (OMITTED, OMITTED, {word(): word()}),
                (1, 1, OMITTED),
                ("done with KEY", "done with KEY", f"{word()} KEY"),
            ]
        )
        parents = [[], [], [word()], [word(), word()]]
        self.paths = {role: [*dice.choice(parents), word()] for role in ["value", "result", "leader", *self.noise]}
        self.is_in_list = dice.random() < 0.2
        vars(self).update(fixed)
        self.data = {}
        self.lost = set()
        self.has_failed_over = self.has_shown_loss = False

    def choose_word(self):
        return "".join(self.dice.choices(string.ascii_letters + "_-", k=6))

    def respond(self, node, key, argument, *, is_in_fault):
        self.has_failed_over |= is_in_fault
        is_rejected = is_in_fault and self.dice.random() < self.rejected_share
        writes = self.data.setdefault(key, [])
        is_read = argument is None
        may_lose = self.is_lossy and self.has_failed_over and not is_in_fault and "trial" not in key
        if may_lose and is_read and len(writes) > 3 and len(key) < 6:  # a key of the workload
            writes.clear()
            self.lost.add(key)
            self.has_shown_loss = True
        if not is_read and not is_rejected:
            writes.append(argument)
        result = self.results[2 if is_rejected else is_read or len(writes) > 1]
        shown = writes[: len(writes) // 2] if is_rejected else writes
        value = {"register": shown[-1], "counter": len(shown)}.get(self.workload, shown) if shown else None
        is_omitted = self.omits_lost_value and key in self.lost and not writes
        fields = {
            "value": value if is_read and not is_omitted else OMITTED,
            "result": result.replace("KEY", key) if isinstance(result, str) else result,
            "leader": ("n1" if self.has_failed_over else "n3") if self.names_leader else OMITTED,
            "id": self.choose_word(),
            "seconds": int(now_s()),
            "node": node,
            "key": key,
            "version": len(writes),
            "constant": "v1.2",
            "optional": self.dice.choice([True, OMITTED]),
        }
        is_absent = is_read and not (writes or is_rejected or is_omitted)
        return self.absent_status if is_absent else 200, self.build_body(fields)

    def build_body(self, fields):
        body = {}
        for role, (*parents, name) in self.paths.items():
            if fields[role] is not OMITTED:
                part = body
                for parent in parents:
                    part = part.setdefault(parent, {})
                part[name] = fields[role]
        return [body] if self.is_in_list else body


@pytest.fixture
def run(tmp_path_factory, monkeypatch):
    def run(api, **options):
        async def send(session, node, method, path, body, headers):
            await asyncio.sleep(0.01)
            killed = session._cluster.killed
            if node in killed:
                raise ConnectionRefusedError
            status, answer = api.respond(node, path[1:], json.loads(body or "null"), is_in_fault=bool(killed))
            text = json.dumps(answer)
            return Response(path, status, {}, text, json.loads(text))

        monkeypatch.setattr(HttpSession, "_send", send)
        monkeypatch.setattr(http_trial, "LONG_LIST_LENGTH", 12)
        place = ".".join(["0"] * api.is_in_list + api.paths["value"])
        options["client"] = "http://{host}"
        options |= {"http_read": f"GET /{{key}} -> {place}", f"http_{CHANGES[api.workload]}": "PUT /{key} {value}"}
        workload = registry.load("workloads", api.workload)
        plan = build_plan(workload=workload, kills_s=(2.0,), after_s=3.0, seed=api.seed, quiet_s=0.0, rate=20.0)
        plan = msgspec.structs.replace(plan, workload=api.workload, options=plan.options | options)
        clients = find_url_clients(options)
        clients.check_plan(plan)
        clients.are_nodes_assumed = lambda: False
        clients._data_outlives_run = False
        service = Service(lifecycle=Lifecycle(recover_s=2) if api.names_leader else Lifecycle())
        test = replace(build_test(plan, service, workload), clients=clients)
        return execute(test, tmp_path_factory.mktemp("run")).result

    return run


@pytest.mark.parametrize(
    "seeds", [range(100, 120), pytest.param(range(10_000, 11_000), marks=pytest.mark.torture)], ids=str
)
def test_no_generated_format_gets_a_wrong_verdict(run, seeds):
    counts = Counter()
    for api in map(Api, seeds):
        result = run(api)
        truth = "violation" if api.has_shown_loss else "valid"
        assert result.outcome in (truth, "untested"), (api.seed, result.reason)
        counts[truth, result.outcome] += 1
    print(dict(counts))
    assert counts["valid", "valid"] + counts["violation", "violation"] >= 0.9 * len(seeds)


def test_a_leader_in_a_derived_condition_is_untested_until_the_advice_is_followed(run, caplog):
    traits = {"names_leader": True, "is_lossy": False, "rejected_share": 0.2}
    api = Api(1, **traits)
    result = run(api)
    assert result.outcome == "untested"
    assert [record.levelname for record in caplog.records if "read: status" in record.message] == ["INFO"]
    assert "see clients.log" in caplog.text
    gaps = [gap for gap in result.gaps if gap.rule == "fitting_conditions"]
    assert all(api.paths["leader"][-1] in gap.detail.partition("→")[0] for gap in gaps)
    lines = [gap.advice.partition(": ")[2].replace(' == `"n3"`', "") for gap in gaps]
    assert run(Api(1, **traits), http_ok="\n".join(lines).replace(" && ", "\n  && ")).outcome == "valid"


def test_a_loss_in_an_unknown_form_is_not_valid(run):
    api = Api(1, workload="register", is_lossy=True, omits_lost_value=True, absent_status=404, names_leader=False)
    assert run(api).outcome == "untested"


def test_a_stale_read_with_a_new_field_is_not_valid(run):
    class Caching(Api):
        def respond(self, node, key, argument, *, is_in_fault):
            status, body = super().respond(node, key, argument, is_in_fault=is_in_fault)
            if self.has_failed_over and not (is_in_fault or argument or self.lost) and len(self.data[key]) > 2:
                self.lost.add(key)
                body = self.build_body({"value": self.data[key][0], "result": 0}) | {"cached": True}
            return status, body

    paths = {"value": ["value"], "result": ["errno"]}
    traits = {"is_lossy": False, "is_in_list": False, "rejected_share": 0, "results": (0, 0, 5)}
    result = run(Caching(1, workload="register", paths=paths, **traits))
    assert result.outcome == "untested"
    assert "cached" in result.reason
