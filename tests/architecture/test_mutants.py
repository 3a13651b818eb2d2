"""The mutation tester finds its files, and plants only the faults that it should."""

from mutants import operators

from helpers import ROOT

SOURCE = """
LIMIT = 3

def pick(frames, index):
    if index < 0:
        raise ValueError(index + 1)
    reporter.say(index * 2)
    return "é", any(frames), resize(frames[index], size, mode=mode)

def clean(files):
    files[0].unlink()
""".encode()


def test_the_listed_files_exist():
    assert "pipeline/train/step.py" in operators.list_files(ROOT)


def test_results_are_mutated_but_no_messages_or_deletions():
    mutants = list(operators.list_mutants("a.py", SOURCE))
    lines = {mutant.apply(SOURCE).decode().splitlines()[7].partition(", ")[2] for mutant in mutants}
    assert lines == {
        "(all(frames)), resize(frames[index], size, mode=mode)",
        "any(frames), (resize(size, frames[index], mode=mode))",
        "any(frames), (resize(frames[index], size))",
        "any(frames), resize((frames[index - 1]), size, mode=mode)",
    }
    assert operators.draw_mutants(mutants, 5, 2) == operators.draw_mutants(mutants[::-1], 5, 2)
