"""No value of a repeated flag is dropped silently. The tests enumerate all flags, so they cover future ones."""

import pkgutil
import re
from importlib import import_module

import pytest

from splitbrain.base import output, registry
from splitbrain.base.errors import UsageError
from splitbrain.harness import cli
from splitbrain.harness.cli import plan_arguments
from splitbrain.interfaces import arguments

SAMPLES = [("1", "2"), ("0.1", "0.2"), ("on", "off"), ("a=1", "b=2"), ("1/2", "2/2"), ("dask://a:1", "dask://b:1")]
DESCRIBES_LIST = re.compile(r"comma-separated|with commas|one per line|statuses|the services|such as \S+,\w|n1,n2")


def list_parsers():
    for module in pkgutil.walk_packages(cli.__path__, f"{cli.__name__}."):
        build_parser = getattr(import_module(module.name), "build_parser", None)
        if build_parser and not module.name.endswith("run_options"):
            yield build_parser()
    for group in ("systems", "workloads", "environments", "clients"):
        for name in registry.names(group):
            parser = arguments.Parser(prog=name)
            arguments.add_options(parser, name, registry.load(group, name).options)
            yield parser


def parse(parser, action, *values):
    words = ["x" for other in parser._actions if other.required and other.nargs != "*"]
    for value in values:
        words += [action.option_strings[0], *[value] * (action.nargs or 1)]
    return getattr(parser.parse_args(words), action.dest)


def find_two_values(parser, action):
    """Return None for a flag that this parser lists only in order to reject it."""
    for values in [list(action.choices)[:2]] if action.choices else SAMPLES:
        try:
            parse(parser, action, *values)
        except UsageError as error:
            if "is for a custom system" in str(error):
                return None
        else:
            return values
    pytest.fail(f"Add two values of {action.option_strings} to SAMPLES.")


def test_every_repeated_flag_accumulates_or_warns(capsys):
    lists = set()
    for parser in list_parsers():
        for action in parser._actions:
            if not action.option_strings or action.nargs == 0 or not (values := find_two_values(parser, action)):
                continue
            flag = action.option_strings[0]
            output.printed_warnings.clear()
            capsys.readouterr()
            last = parse(parser, action, values[1], values[1])
            assert "more than once" not in capsys.readouterr().err, flag
            both = parse(parser, action, *values)
            if f"warning: {flag} is given more than once" in capsys.readouterr().err:
                assert both == last, flag
                assert not DESCRIBES_LIST.search(action.help), f"{flag} needs a separator"
            else:
                assert both == parse(parser, action, (action.separator or ",").join(values)), flag
                lists.add(flag)
    assert lists >= {"--nemesis", "--target", "--world", "--service", "--http-headers", "--server-files"}


def test_aliases_accumulate_without_duplicates_and_replace_the_list_of_the_plan():
    _, fields = plan_arguments.parse_fields(["--nemesis", "kill", "--nemesis", "pause,kill"], {"nemesis": ["power"]})
    assert fields["nemesis"] == ("kill", "pause")


@pytest.mark.parametrize("values", ["none,kill", "none --nemesis kill", "kill --nemesis none"])
def test_none_contradicts_other_names(values):
    with pytest.raises(UsageError, match="cannot combine none with other names"):
        plan_arguments.parse_fields(["--nemesis", *values.split()])


def test_groups_of_nodes_do_not_accumulate():
    with pytest.raises(UsageError, match="the group 'all' cannot be part of a list"):
        plan_arguments.parse(["--target", "all", "--target", "n1"])


def test_a_warning_is_printed_once(capsys):
    assert cli.main(["run", "--dry-run", "-w", "set", "-w", "counter", "--world", "loss=0,loss=0.1"]) == 0
    assert capsys.readouterr().err.splitlines() == [
        "warning: --workload is given more than once; the last value is used.",
        "warning: The setting loss is given more than once; the last value is used.",
    ]
