"""A store from a simulator's episodes, with the actions of each frame in a table beside it."""

import numpy as np

import vsodpipe as vp

table = {}  # STORE/VIDEO -> the times and the values of its actions; save it with np.savez


def run_episodes():
    for name in ("push", "pull"):
        action_times = np.arange(60) / 100  # a controller at 100 Hz
        table[f"robot/{name}"] = action_times, np.arange(60)
        frames = (np.zeros((48, 64, 3), np.uint8) for _ in range(6))
        times = np.arange(6) / 10  # a camera at 10 Hz
        yield name, {"img": frames, "time": times, "attributes": {"task": f"{name} the door"}}


vp.write_store("robot.zarr", run_episodes(), size="native", quiet=True)

clips = vp.VideoDataset("robot.zarr", keys=("img", "time", "task"), frames_per_clip=4)
for batch in vp.VideoLoader(clips, batch_size=2):
    for video, task, times in zip(batch["video"], batch["task"], batch["time"], strict=True):
        # Look up each frame by its own time: a clip repeats the last frame of a short shot.
        action_times, actions = table[video]
        latest_actions = actions[np.searchsorted(action_times, times.numpy(), "right") - 1]
        print(f"{task}: actions {latest_actions.tolist()}")
