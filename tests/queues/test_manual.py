"""The recipes that need a compiler are files here. The manual shows the same code."""

from consumers import HERE, recipe


def test_go():
    assert recipe("main.go") == (HERE / "go/main.go").read_text().replace("\t", "    ")


def test_spring():
    source = (HERE / "spring/src/main/java/queues/OrderListener.java").read_text()
    assert source.endswith(recipe("OrderListener.java"))
