"""The EDN parser: values, limits and truncated input."""

import pytest

from splitbrain.formats.foreign.edn import DEPTH_MAX, EdnError, read_edn
from splitbrain.formats.reader import read_history


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("nil", None),
        ("true", True),
        ("-12", -12),
        ("+12N", 12),
        ("1.5e3", 1500.0),
        ("2.50M", 2.5),
        ("3/4", 0.75),
        (":a/b", "a/b"),
        ("symbol", "symbol"),
        ('"a\\n\\u0041\\""', 'a\nA"'),
        ("\\newline", "\n"),
        ("\\u0041", "A"),
        ("\\a", "a"),
        ("[1 [2, 3] ()]", [1, [2, 3], []]),
        ("#{1 2}", [1, 2]),
        ("{:a {:b nil} [1] 2}", {"a": {"b": None}, "[1]": 2}),
        ('#inst "2020-01-01"', "2020-01-01"),
        ("#jepsen.history.Op{:f :read}", {"f": "read"}),
        ("#_ ignored 5", 5),
        ("#_ #tag 4 [#_ 1 2]", [2]),
        ("; a comment\n7 ; another", 7),
    ],
)
def test_a_value_is_read(text, value):
    edn = read_edn(text)
    assert (edn.values, edn.truncated_at) == ([value], None)
    assert type(edn.values[0]) is type(value)


def test_infinity_and_nan_become_strings():
    assert read_edn("##Inf ##-Inf ##NaN").values == ["##Inf", "##-Inf", "##NaN"]


def test_map_keys_become_strings_as_in_json():
    assert read_edn("{0 10, :a 1, [1] 2}").values == [{"0": 10, "a": 1, "[1]": 2}]


def test_equal_sets_are_equal_lists():
    assert read_edn("#{10 9}").values == read_edn("#{9 10}").values == [[9, 10]]
    assert read_edn("#{:b [1] {:a 1 :b 2}}").values == read_edn("#{[1] {:b 2 :a 1} :b}").values


def test_nesting_depth_is_limited():
    assert read_edn("[" * DEPTH_MAX + "]" * DEPTH_MAX).truncated_at is None
    with pytest.raises(EdnError, match=f"more than {DEPTH_MAX} brackets"):
        read_edn("[" * 50_000 + "]" * 50_000)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("1.5M", 1.5),
        ("1.10M", 1.1),
        ("1.00000000000000000001M", "1.00000000000000000001M"),
        ("1e400M", "1e400M"),
        ("4/2", 2),
        ("1/2", 0.5),
        ("-2/6", "-1/3"),
        ("12345678901234567890123N", 12345678901234567890123),
    ],
)
def test_a_number_is_kept_exactly_or_as_it_is_written(text, value):
    (parsed,) = read_edn(text).values
    assert type(parsed) is type(value)
    assert parsed == value


def test_a_number_longer_than_python_allows_is_rejected():
    with pytest.raises(EdnError, match="a number of 5,000 digits"):
        read_edn("9" * 5_000)


@pytest.mark.parametrize("text", ["[1 2", "[1 {:a 2", '[1 "never ends', "[1 #tag"])
def test_truncated_text_keeps_its_complete_values(text):
    edn = read_edn(text)
    assert edn.values[0][:1] == [1]
    assert edn.truncated_at == len(text)


@pytest.mark.parametrize(("text", "offset"), [("1 ]", 2), ("[1 }", 3), ("{1}", 0), ("12x", 0), ("1/0", 0)])
def test_a_syntax_error_has_its_offset(text, offset):
    with pytest.raises(EdnError) as caught:
        read_edn(text)
    assert caught.value.offset == offset


@pytest.mark.parametrize("form", ["%s\n%s\n", "[%s\n %s]"])
def test_maps_whose_keys_are_strings_are_operations_too(form, tmp_path):
    type_first = '{"type" :invoke, "f" :write, "value" 1, "process" 0}'
    type_last = '{"f" :write, "value" 1, "process" 0 "type" :invoke}'
    completions = ('{"process" 0, "type" :ok, "f" :write, "value" 1}', "{:process 0, :type :ok, :f :write, :value 1}")
    file = tmp_path / "history"
    for completion in completions:
        for invocation in (type_first, type_last):
            file.write_text(form % (invocation, completion))
            rows = [(op.type, op.f, op.value, op.process) for op in read_history(file).events]
            assert rows == [("invoke", "write", 1, 0), ("ok", "write", 1, 0)]


@pytest.mark.parametrize("colon", [":", " :", ": ", " : "])
def test_json_with_spaces_around_a_colon_is_not_mistaken_for_edn(colon, tmp_path):
    file = tmp_path / "history"
    file.write_text('{"value"%strue,"type"%s"invoke","f"%s"write","process"%s0}\n'.replace("%s", colon))
    (event,) = read_history(file).events
    assert (event.value, event.f) == (True, "write")


def test_a_number_in_base_sixteen_is_a_number():
    assert read_edn('#object[java.lang.Object 0x1a2b "java.lang.Object@1a2b"]').values == [
        ["java.lang.Object", 0x1A2B, "java.lang.Object@1a2b"]
    ]


def test_a_tuple_of_an_independent_history_is_key_and_value_and_any_other_is_a_list():
    text = "{:value #jepsen.independent/tuple [3 nil]} {:value [3 #jepsen.independent/tuple [4 5]]}"
    assert read_edn(text).operations() == [{"key": 3, "value": None}, {"value": [3, [4, 5]]}]
    assert type(read_edn(text).operations()[1]["value"][1]) is list
