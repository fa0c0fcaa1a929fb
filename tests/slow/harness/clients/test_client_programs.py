"""Clients in any language: a misbehaving program costs one operation, and the run continues."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from splitbrain.base.errors import PlanError, SetupError
from splitbrain.harness.cli import main
from splitbrain.harness.clients.program import ProgramResponse, complete, is_result_missing
from splitbrain.harness.clients.programs import ClientPrograms, ProgramClient
from splitbrain.history.op import Op
from splitbrain.plan import Plan
from splitbrain.workloads.protocol import Workload
from tests.support import idle_time
from tests.support.clusters import ClusterAt

PROGRAM = """
import json, os, sys, time
for line in sys.stdin:
    op = json.loads(line)
    answer = {"type": "ok", "operations": ["read", "write"]} if op["f"] == "open" else {"type": "ok"}
    if op["f"] == "read":
        answer["value"] = os.getpid()
    sys.stderr.write(f"{op['f']} {op.get('value')}\\n")
    if op.get("value") == "hang":
        time.sleep(60)
    if op.get("value") == "crash":
        sys.exit("out of luck")
    if op.get("value") == "nonsense":
        print("hello")
        answer = {"type": "perhaps"}
    while op.get("value") == "late" and not os.path.exists(os.path.dirname(__file__) + "/timed-out"):
        time.sleep(0.01)
    if op.get("value") == "noise":
        print('{"id":' + "[" * 100_000)
        print("x" * 100_000, file=sys.stderr)
        answer["error"] = None
    if op.get("value") == "orphan":
        os.system("printf 'no newline' >&2; sleep 60 &")
        sys.exit(3)
    if op["f"] == "open":
        addresses, home = op["addresses"], op["node"]
    if op["f"] == "echo":
        answer["value"] = {**op, "addresses": addresses, "home": home}
    print(json.dumps({"id": op["id"], **answer}), flush=True)
"""
CLUSTER: Any = ClusterAt(dict.fromkeys(("n1", "n2"), ("127.0.0.1", 1)))
NO_SERVER = ["--on", "running", "--addresses", "127.0.0.1:1", "--ready-command", "true", "--nemesis", "none"]
OPTIONS = {"deadline_s": 1.1}
PATIENT = {"deadline_s": 30.1}


def make_workload(*operations: str) -> Workload:
    workload = Workload()
    workload.operations = frozenset(operations)
    return workload


def run(
    command: str, test: Callable[[ClientPrograms], Awaitable[None]], operations: tuple[str, ...] = ("read",)
) -> None:
    """Run a test with programs that are ended afterwards."""

    async def run_test() -> None:
        plan = Plan(concurrency=1, options={"client": command})
        programs = ClientPrograms(plan, make_workload(*operations))
        try:
            await programs.prepare(CLUSTER, OPTIONS)
            await test(programs)
        finally:
            await programs.close()

    idle_time.run(run_test())


@pytest.fixture
def command(tmp_path: Path) -> str:
    """A client that misbehaves in the way that the written value names."""
    file = tmp_path / "client.py"
    file.write_text(PROGRAM)
    return f"{sys.executable} -I -S {file}"


@pytest.mark.parametrize("fault", ["hang", "crash", "nonsense", "late"])
@pytest.mark.real_time
def test_an_operation_whose_program_fails_is_indeterminate_and_the_next_one_succeeds(
    command: str, fault: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if fault == "late":
        monkeypatch.setattr("splitbrain.harness.clients.program.GRACE_S", 120)

    async def test(programs: ClientPrograms) -> None:
        options = PATIENT if fault == "crash" else OPTIONS
        client = ProgramClient(programs, CLUSTER, "n1", options)
        first = await client.invoke(Op(process=0, f="read"))
        assert first.type == "ok"
        done = await client.invoke(Op(process=0, f="write", value=fault))
        assert done.type == "info"
        assert f"write {fault}" in (done.error or "")
        await client.close()
        (tmp_path / "timed-out").touch()
        if fault in ("late", "nonsense"):
            await asyncio.sleep(0)  # a callback gives the program back
            await asyncio.gather(*programs._tasks)  # until it has responded or was killed
        following = ProgramClient(programs, CLUSTER, "n1", PATIENT)
        results = [await following.invoke(Op(process=1, f="read")) for _ in range(3)]
        assert results[-1].type == "ok"
        assert (results[-1].value == first.value) == (fault == "late")  # a program that responded is reused
        await following.close()

    run(command, test)


def test_a_workload_that_needs_more_than_the_program_offers_is_rejected(command: str) -> None:
    async def test(programs: ClientPrograms) -> None:
        raise AssertionError

    with pytest.raises(PlanError, match="needs enqueue"):
        run(command, test, ("enqueue", "read"))


@pytest.mark.real_time
@pytest.mark.parametrize("many", [[], ["--runs", "1"]], ids=["here", "in a worker"])
def test_a_rejected_workload_is_a_bad_argument(
    many: list[str], command: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["run", *NO_SERVER, "--client", command, "--workload", "set", "--store", str(tmp_path), *many]) == 254
    assert "The workload needs add" in capsys.readouterr().err


def test_the_parse_error_precedes_the_quoted_response() -> None:
    with pytest.raises(SetupError, match=r"stdout: \(Invalid enum value 'OK'"):
        invoke_all("""read line; echo '{"id": 1, "type": "OK"}'""")


@pytest.mark.real_time
def test_the_verdict_shows_the_message_of_a_crash(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    trace = "a long line of code " * 12 + "\n  ^^^\nTypeError\n" + "    at ask (client.mjs:1:1)\n" * 5
    crash = f"if op['f'] in ('read', 'write') and not os.path.exists({str(tmp_path / 'crashed')!r}):"
    crash += f" open({str(tmp_path / 'crashed')!r}, 'w').close(); sys.exit({trace!r})"
    file = tmp_path / "client.py"
    file.write_text(PROGRAM.replace("    answer = ", f"    {crash}\n    answer = ", 1))
    load = ["--seed", "1", "--time-limit", "1", "--quiet-period", "0", "--op-timeout", "30", "-c", "1"]
    load += ["--check-client", "false"]  # its reads return its process id
    main(["run", *NO_SERVER, *load, "--client", f"{sys.executable} -I -S {file}", "--store", str(tmp_path)])
    assert "code / TypeError`" in " ".join(capsys.readouterr().out.split())


def test_a_program_that_cannot_be_started_is_quoted() -> None:
    async def test(programs: ClientPrograms) -> None:
        raise AssertionError

    with pytest.raises(SetupError, match="no-such-program"):
        run("no-such-program", test)


def invoke_all(command: str, *ops: Op) -> list[Op]:
    """Send each operation through a new client, and return the completions."""
    completions = []

    async def test(programs: ClientPrograms) -> None:
        for op in ops:
            client = ProgramClient(programs, CLUSTER, "n1", PATIENT)
            completions.append(await client.invoke(op))
            await client.close()

    run(command, test)
    return completions


def test_a_program_that_uses_up_its_timeout_still_has_time_to_respond(command: str) -> None:
    [echo] = invoke_all(command, Op(process=0, f="echo"))
    assert echo.value["timeout_ms"] <= 27_000


def test_deep_nesting_long_lines_and_a_null_error_do_not_hide_the_response(command: str) -> None:
    [write] = invoke_all(command, Op(process=0, f="write", value="noise"))
    assert write.type == "ok"


def test_the_summary_quotes_each_type_of_failure(command: str, caplog: pytest.LogCaptureFixture) -> None:
    ops = Op(process=0, f="write", value="orphan"), Op(process=1, f="dequeue")
    assert [op.type for op in invoke_all(command, *ops)] == ["info"] * 2
    records = [record for record in caplog.records if record.name == "client program"]
    [summary] = [record.getMessage() for record in records if record.levelname == "ERROR"]
    assert "1 like `client: the client program ended with status 3" in summary
    assert 'no newline`, 1 like `malformed-response: "ok" to dequeue needs a value' in summary


@pytest.mark.parametrize(("hops", "homes"), [(False, ["n1", "n2", "n1"]), (True, ["n1", "n1", "n1"])])
def test_a_program_is_opened_at_the_target_node_unless_its_session_switches_nodes(
    command: str, hops: bool, homes: list[str]
) -> None:
    async def test(programs: ClientPrograms) -> None:
        client = ProgramClient(programs, CLUSTER, "n1", PATIENT | {"hops": hops})
        answers = [await client.invoke(Op(process=0, f="echo", node=node)) for node in (None, "n2", None)]
        assert [answer.value["home"] for answer in answers] == homes
        assert [answer.node for answer in answers] == homes
        assert len(programs._all) == 1, "the same program serves all"
        await client.close()

    run(command, test)


def test_a_program_learns_the_new_address_of_a_node(command: str) -> None:
    async def test(programs: ClientPrograms) -> None:
        cluster: Any = ClusterAt(dict.fromkeys(("n1", "n2"), ("127.0.0.1", 1)))
        client = ProgramClient(programs, cluster, "n1", PATIENT)
        echo = Op(process=0, f="echo")
        assert (await client.invoke(echo)).value["addresses"]["n1"] == "127.0.0.1:1"
        cluster.address = lambda node: ("::1", 2)
        assert (await client.invoke(echo)).type == "fail"
        assert (await client.invoke(echo)).value["addresses"]["n1"] == "[::1]:2"

    run(command, test)


def test_arguments_and_results_are_not_mistaken_for_each_other() -> None:
    write = Op(process=0, f="write", value=3)
    increment = Op(process=0, f="increment", value=1)
    assert [complete(write, ProgramResponse("ok", value), "n1").value for value in (None, "OK")] == [3, 3]
    assert [complete(increment, ProgramResponse("ok", value), "n1").value for value in (None, 8)] == [None, 8]
    assert complete(increment, ProgramResponse("info", None), "n1").value == 1
    assert is_result_missing(increment, ProgramResponse("ok"))
    assert is_result_missing(Op(process=0, f="txn", value=[["r", "k", None]]), ProgramResponse("ok"))
    assert is_result_missing(Op(process=0, f="contains", value=1), ProgramResponse("ok"))
    assert not is_result_missing(write, ProgramResponse("ok"))


def test_the_children_of_a_hung_program_die_with_a_killed_harness() -> None:
    harness = """
import asyncio, os
from splitbrain.harness.clients.program import ClientProgram
async def main():
    program = await ClientProgram.start(f"read line; exec 3>/proc/{os.getpid()}/fd/1; sleep 999 & kill -9 $PPID; wait")
    await program.send_request(99)
asyncio.run(main())
"""
    # `sleep` holds the harness's stdout open, so this times out unless it dies.
    assert subprocess.run([sys.executable, "-c", harness], stdout=subprocess.PIPE, timeout=300).returncode == -9


@pytest.mark.real_time
def test_a_program_that_ignores_short_timeouts_is_not_restarted_forever(command: str) -> None:
    async def run_test() -> None:
        plan = Plan(nodes=1, concurrency=1, op_timeout_s=50, options={"client": command})
        programs = ClientPrograms(plan, make_workload("write"))
        try:
            await programs.prepare(CLUSTER, OPTIONS)
            errors = []
            for process in range(7):
                client = ProgramClient(programs, CLUSTER, "n1", {"deadline_s": 0.5})
                errors.append((await client.invoke(Op(process=process, f="write", value="hang"))).error or "")
                await client.close()
            assert len(programs._all) == 4  # three for the worker, and one for the audit of the node
            assert errors[-1].endswith("`open` yet")
            await asyncio.gather(*(program.kill() for program in programs._all))
        finally:
            await programs.close()

    idle_time.run(run_test())


def test_a_program_gets_deletes_and_large_values_up_to_the_limit_that_it_names(tmp_path: Path) -> None:
    """The program keeps its keys in files."""
    program = tmp_path / "client.py"
    program.write_text(
        """
import json, pathlib, sys
for op in map(json.loads, sys.stdin):
    answer = {"id": op["id"], "type": "ok"}
    file = pathlib.Path(__file__).with_name(f"key-{op.get('key')}")
    if op["f"] == "open":
        answer |= {"operations": ["read", "write", "delete", "large-value"], "value_bytes_max": 3000}
    elif op["f"] == "write":
        file.write_text(json.dumps(op["value"]))
    elif op["f"] == "delete":
        file.unlink(missing_ok=True)
        file.with_name("deleted").touch()
    elif op["f"] == "read":
        answer["value"] = json.loads(file.read_text()) if file.exists() else None
    print(json.dumps(answer), flush=True)
"""
    )
    data = ["--deletes", "0.5", "--value-bytes", "1000000", "--write-once", "0.7"]
    load = ["--concurrency", "1", "--time-limit", "3", "--quiet-period", "0", "--op-timeout", "30", "--seed", "1"]
    client = f"{sys.executable} -I -S {program}"
    assert main(["run", *NO_SERVER, "--client", client, *data, *load, "--store", str(tmp_path / "store")]) == 0
    assert (tmp_path / "deleted").exists()
    assert 100 < max(file.stat().st_size for file in tmp_path.glob("key-*")) <= len('""') + 3000


@pytest.mark.torture
def test_a_negative_limit_for_values_is_rejected(tmp_path: Path) -> None:
    program = tmp_path / "client.py"
    program.write_text(PROGRAM.replace('"operations":', '"value_bytes_max": -1, "operations":'))
    with pytest.raises((PlanError, SetupError), match=r">= 1.*value_bytes_max"):
        run(f"{sys.executable} -I -S {program}", lambda _: asyncio.sleep(0))
