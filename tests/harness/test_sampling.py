"""The sample of a short run leaves out no application, case or language."""

import itertools

from harness.sampling import sample, traits_of_test


def test_each_application_and_case_is_played_in_any_order_of_collection() -> None:
    tests = {
        name + handler: traits_of_test("file", "test", {"name": name, "handler": handler})
        for name, handler in itertools.product("abc", "12345")
    }
    chosen = sample(tests)
    assert len(chosen) == 5
    assert set("".join(chosen)) == set("abc12345")
    assert sample(dict(reversed(tests.items()))) == chosen


def test_each_language_runs_each_test() -> None:
    tests = {
        f"{function} {subject}": traits_of_test("file", function, {"subject": subject})
        for function, subject in itertools.product("ab", ["go", "rust", "rust-blocking"])
    }
    chosen = sorted(name.removesuffix("-blocking") for name in sample(tests))
    assert chosen == ["a go", "a rust", "b go", "b rust"]
