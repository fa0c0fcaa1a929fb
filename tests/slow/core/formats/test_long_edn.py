"""Translating EDN in bulk gives the same values, histories, line numbers and errors as parsing it."""

import errno
import gzip
import io
import tempfile
from collections import Counter
from random import Random

import msgspec
import pytest

from splitbrain.base.errors import SplitbrainError
from splitbrain.base.progress import reporting_to
from splitbrain.checkers.transactions import column_reader
from splitbrain.formats import columnar, json_lines, reader
from splitbrain.formats.foreign import edn_lines
from splitbrain.formats.foreign.edn import read_edn
from splitbrain.formats.foreign.edn_lines import IrregularEdnError, write_json_lines
from splitbrain.formats.repeated_names import find_other_names
from splitbrain.harness.analysis.loading import load_history
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.cli import main
from tests.support.oracle.corrupt_files import corrupted
from tests.support.torture import some_and_many

USUAL = ("0", "17", "-3", "1.5", "nil", "true", "false", ":ok", ":n1", ":a/b-c?", '"n1"', '"10.0.0.1: down"', '""')
ODD_TOKENS = r"""
null nul ni n nill nil1 x : :: :1 :nil ::a :a: :#a :é -0 -0.0 007 +1 1. 1e3 1e999 1E-999 1N 1.5M 1/3
0x1F - ##NaN ##Inf \a \" \; \] #_1 #_ "\"" "\\" "\n" "\u00e9" "\ud800" "\q" "é" ;
"""
UNUSUAL = (
    *ODD_TOKENS.split(),
    *('"{:a nil, :b [1 2]}"', '" :a "', '"; ]"', '"}\n{"', '"\t"', '"#_ nil"', '"\n #jepsen.history.Op{"'),
    *(
        ":a\u00a0b",
        ":a\x1cb",
        "9" * 20,
        "9" * 400 + ".0",
        "9" * 5000,
        '#inst "2020"',
        "#jepsen.independent/tuple [1 2]",
    ),
    *("[" * depth + "]" * depth for depth in (150, 398, 399, 400)),
)
NOISE = (*' ,\n\r\t\x00\x0c"\\;:#{}[]()ne1-', ", ", "\n\n", "}\n{", "#_")
FAULTS = (
    "{:type :info, :process :nemesis, :f :start-partition, :value :majority}",
    '{:type :info, :process :nemesis, :f :start-partition, :value [:isolated {"n1" #{"n2"}, "n2" #{"n1"}}]}',
    "{:type :info, :process :nemesis, :f :stop-partition, :value nil}",
    '{:type :info, :process :nemesis, :f :kill, :value {"n1" :killed}, :error [:ssh 1.5]}',
)
FIELDS = ("error", "error", "node", "remark", "exception", "version", "final?", "key", "time", "type", "session")


@pytest.fixture(autouse=True)
def small_blocks(monkeypatch):
    monkeypatch.setattr(json_lines, "EDN_BLOCK_BYTES", 300)
    monkeypatch.setattr(column_reader, "BLOCK_BYTES", 300)
    monkeypatch.setattr(columnar, "BLOCK", 300)


def make_value(random, depth=0):
    roll = random.random()
    if roll < 0.7 or depth > 2:
        return random.choice(UNUSUAL if roll < 0.08 else USUAL)
    if roll < 0.8:
        return make_map(random, depth + 1)
    opening, closing = random.choices((("[", "]"), ("(", ")"), ("#{", "}")), (10, 1, 1))[0]
    [separator] = random.choices((" ", ", ", ",", "  "), (10, 1, 1, 1))
    return opening + separator.join(make_value(random, depth + 1) for _ in range(random.randrange(4))) + closing


def make_map(random, depth=0):
    keys = random.sample(
        (":a", ":b", ":value", ":f", ":c1", random.choice(('"a"', "1", "nil", ":a"))), random.randrange(4)
    )
    return "{" + ", ".join(f"{key} {make_value(random, depth)}" for key in keys) + "}"


def join_lines(random, lines):
    """Lay out the lines in one of the usual ways, and sometimes damage the text."""
    if random.random() < 0.1:
        lines = [f"#jepsen.history.Op{line}" for line in lines]
    if random.random() < 0.1:
        lines.insert(random.randint(0, len(lines)), random.choice(("", '; a "comment ]', "{:model :register}")))
    [text] = random.choices(("\n".join(lines), "\r\n".join(lines), "[" + "\n ".join(lines) + "]"), (8, 1, 2))
    text += random.choice(("\n", "\n", ""))
    while random.random() < 0.2:
        place = random.randint(0, len(text))
        text = text[:place] + random.choice(("", *NOISE)) + text[place + random.choice((0, 0, 1, 1, len(text))) :]
    return text


@some_and_many(5_000)
def test_a_translation_has_the_values_and_lines_of_the_parser(seeds):
    translated = 0
    for seed in seeds:
        random = Random(seed)
        text = join_lines(random, [make_map(random) for _ in range(random.randint(1, 3))])
        output = io.BytesIO()
        try:
            numbers = write_json_lines([text.encode()], output)
        except IrregularEdnError:
            continue
        if find_other_names(output.getvalue()) is None:
            continue
        edn = read_edn(text)
        assert edn.truncated_at is None, seed
        assert repr(msgspec.json.Decoder().decode_lines(output.getvalue())) == repr(edn.operations()), seed
        assert list(numbers) == [text.count("\n", 0, edn.start(op)) + 1 for op in edn.operations()], seed
        translated += 1
    assert translated > len(seeds) / 2


def make_transactions(random, count):
    lines = []
    for number in range(count):
        outcome = random.choice((":ok", ":ok", ':fail, :error [:conflict "at 10.0.0.1"]', ":info, :error :timeout"))
        for kind in (":invoke", f'{outcome}, :node "n{number % 3}"'):
            lines.append(f"{{:type {kind}, :process {number}, :f :txn, :value [[:r 1 nil] [:append 1 {number}]]}}")
    return lines


def describe_reading(path, model=None, preferred=()):
    """Return the kind of reader, and all that checkers and reports get from it."""
    try:
        history = load_history(path, CheckOptions(path, model=model), preferred)
    except SplitbrainError as error:
        return "rejected", str(error)
    rows = history.operations
    details = [history.header, history.truncated, history.unknown, history.notes, list(history.lines)]
    details += [list(history.events), history.fault_events, rows.status.tolist(), rows.response.tolist()]
    details += [[rows.names[code] for code in rows.node], [rows.errors[code] or None for code in rows.error]]
    return "plain" if isinstance(history.events, list) else type(history).__name__, msgspec.json.encode(details)


@some_and_many(600)
def test_a_long_file_gives_the_history_or_the_error_of_a_short_one(tmp_path, monkeypatch, seeds):
    readers = Counter()
    for seed in seeds:
        random = Random(seed)
        lines, model = make_transactions(random, 4), "list-append"
        if seed % 3:
            file = corrupted(seed)
            lines, model = file.edn().splitlines(), (file.header or {}).get("model")
        hints = random.choice(((), (model,), (None, ("total-queue", "eventual-set", "counter-bounds"))))
        while random.random() < 0.3:
            lines.insert(random.randint(0, len(lines)), random.choice(FAULTS))
        while lines and random.random() < 0.4:
            row = random.randrange(len(lines))
            lines[row] = f"{lines[row][:-1]}, :{random.choice(FIELDS)} {make_value(random)}}}"
        (tmp_path / "history.edn").write_bytes(join_lines(random, lines).encode())
        path = random.choice((tmp_path, tmp_path / "history.edn"))
        _, expected = describe_reading(path, *hints)
        with monkeypatch.context() as patch:
            patch.setattr(reader, "LONG", 0)
            kind, actual = describe_reading(path, *hints)
        assert actual == expected, (seed, kind)
        readers[kind] += 1
    assert min(readers[kind] for kind in ("rejected", "plain", "History", "TabulatedHistory")) > len(seeds) / 50, (
        readers
    )


@pytest.fixture
def jepsen_file(tmp_path):
    lines = make_transactions(Random(1), 20)
    lines[4:4] = FAULTS
    timed = [f"{{:index {index}, :time {index + 5}000000, {line[1:]}\n" for index, line in enumerate(lines)]
    path = tmp_path / "history.edn.gz"
    path.write_bytes(gzip.compress("".join(timed).encode()))
    return path


def test_only_unusual_lines_of_a_jepsen_run_need_the_parser(jepsen_file, monkeypatch):
    parsed = []
    monkeypatch.setattr(reader, "LONG", 0)
    monkeypatch.setattr(edn_lines, "read_edn", lambda text, depth: parsed.append(text) or read_edn(text, depth))
    assert describe_reading(jepsen_file.parent)[0] == "TabulatedHistory"
    assert len(list(filter(None, parsed))) == 2


def test_the_report_does_not_depend_on_the_reader(jepsen_file, monkeypatch, capsys):
    assert main(["check", str(jepsen_file), "--format", "details"]) == 1
    expected = capsys.readouterr().out
    monkeypatch.setattr(reader, "LONG", 0)
    assert main(["check", str(jepsen_file), "--format", "details"]) == 1
    assert capsys.readouterr().out == expected


def test_a_long_file_gets_the_model_that_its_directory_suggests(tmp_path, monkeypatch):
    events = [(f, kind) for f in ("enqueue", "dequeue") for kind in ("invoke", "ok")]
    path = tmp_path / "history.edn"
    path.write_text("".join(f"{{:process 0, :type :{kind}, :f :{f}, :value 1}}\n" for f, kind in events))
    monkeypatch.setattr(reader, "LONG", 0)
    assert reader.read_history(path, preferred=["total-queue"]).header.model == "total-queue"


def test_a_full_disk_leaves_the_file_to_the_parser(jepsen_file, monkeypatch):
    class FullDisk(io.BytesIO):
        def write(self, _data):
            raise OSError(errno.ENOSPC, "No space left on device")

    expected = describe_reading(jepsen_file)
    monkeypatch.setattr(reader, "LONG", 0)
    monkeypatch.setattr(tempfile, "TemporaryFile", FullDisk)
    assert describe_reading(jepsen_file) == expected


def test_reading_reports_its_progress(jepsen_file, monkeypatch):
    monkeypatch.setattr(reader, "LONG", 0)
    steps = []
    with reporting_to(steps.append):
        describe_reading(jepsen_file)
    for step in ("translating EDN", "reading the history"):
        assert len({text for text in steps if text.startswith(step)}) > 5
        assert f"{step}: 100%" in steps
