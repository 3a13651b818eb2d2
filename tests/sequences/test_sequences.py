"""Whatever is made from a dataset keeps what it had, in any sequence of commands."""

import pytest

from sequences.machine import play_sequences


@pytest.mark.slow
def test_random_sequences_match_the_model() -> None:
    play_sequences(first_seed=0, sequences=8)
