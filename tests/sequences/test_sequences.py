"""Whatever is made from a dataset keeps what it had, in any sequence of commands."""

import pytest

from sequences.machine import Commands, play_sequences


@pytest.mark.slow
def test_random_sequences_match_the_model() -> None:
    play_sequences(first_seed=0, sequences=8)


@pytest.mark.slow
@pytest.mark.parametrize("is_kept", [False, True])
def test_masks_follow_the_content_through_new_names(is_kept):
    user = Commands()
    options = {"decoding": ("--stride", 2), "options": ("--size", "native")}
    try:
        for _ in range(2):
            user.pack_clips(**options)
            user.pack_folder(choice=2, **options)
            user.reuse_name(choice=0, is_kept=is_kept)
            user.rename_frames(choice=0)
        assert len(user.model.stores["datasets/clips.zarr"].videos) == 2 + is_kept
        assert not any("error:" in line for line in user.player.log)
    finally:
        user.stack.close()


@pytest.mark.slow
def test_backward_flow_outlasts_updates():
    user = Commands()
    try:
        user.pack_clips(("--engine", "dis", "--direction", "both"), ("--size", "native"))
        user.reuse_name(choice=0, is_kept=True)
        user.pack_clips((), ())
        user.pack_clips((), ("--compression", "jpeg", "--force"))
        assert user.model.stores["datasets/clips.zarr"].has_backward_flow
    finally:
        user.stack.close()
