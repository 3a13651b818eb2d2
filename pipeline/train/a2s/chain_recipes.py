"""Choose the tasks, datasets and recipes of an A2S-v2 run, for `chain.py`.

A *task* is a letter for the input: c (RGB), d (RGB-D), o (video with optical flow), t (RGB-T).
Depth, flow or the thermal image is its *second input*. Stage 1 trains without labels on the data of
all tasks. Stage 2 trains one network per task on the pseudo labels of stage 1.
"""

from dataclasses import replace

from vsodpipe import models
from vsodpipe.errors import DataError
from vsodpipe.models import recipe
from vsodpipe.models.choose import (
    choose_stages,
)
from vsodpipe.models.networks import _a2s_tasks as a2s_tasks
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.train.a2s.chain_options import (
    Chain,
    ChainOptions,
)

RELABEL_KEY = "relabel_from"
"""Recipe key that only applies to stage 2, since stage 1 has no labels."""


def select_tasks(chain: Chain) -> list[str]:
    """Return the letters of the requested tasks that have training data in the manifest.

    Raises DataError if there is none.
    """
    tasks = a2s_tasks.parse_tasks(chain.options.task)
    requested_letters = [letter for letter, task in a2s_tasks.TASKS.items() if task in tasks]
    names = set(chain.source.names())
    letters = [
        task_letter
        for task_letter in requested_letters
        if names.intersection(list_training_sets(chain.options, task_letter))
    ]
    if not letters:
        sets = ", ".join(
            name
            for task_letter in requested_letters
            for name in list_training_sets(chain.options, task_letter)
        )
        raise DataError(
            f"{chain.source.file}: task {chain.options.task} trains on {sets}; the manifest "
            f"has {', '.join(chain.source.names())}. Import a dataset of the task, and add it to "
            "the manifest (for vsodpipe run: --with NAME)."
        )
    return letters


def choose_stage1(options: ChainOptions, letters: list[str]) -> recipe.Stage:
    """Return the recipe of stage 1, which trains without labels on the data of all tasks.

    The second input of each task (depth, flow or thermal) only goes to the loss.
    """
    default_name = "cdot" if len(options.task) > 1 else options.task
    (stage,) = choose_stages("a2s", [options.stage or default_name], [], options.backbone_weights)
    sets = tuple(name for letter in letters for name in list_training_sets(options, letter))
    second_inputs = {a2s_tasks.TASKS[letter].second for letter in letters}
    all_aux_inputs = models.stages("a2s")["cdot"].data.aux_inputs
    aux_inputs = tuple(key for key in all_aux_inputs if key in second_inputs)
    stage = replace(
        stage, data=replace(stage.data, datasets=sets, aux_inputs=aux_inputs, labels=False)
    )
    assignments = [a for a in options.assignments if a.partition("=")[0].strip() != RELABEL_KEY]
    return recipe.override(stage, assignments)


def choose_stage2(options: ChainOptions, letter: str) -> recipe.Stage:
    """Return the recipe of stage 2 for one task, whose network also takes the second input."""
    task = a2s_tasks.TASKS[letter]
    (stage,) = choose_stages(task.network, [options.stage or letter], [], options.backbone_weights)
    inputs = ("img", task.second) if task.second else ("img",)
    stage = replace(stage, data=replace(stage.data, inputs=inputs))
    return recipe.override(stage, list(options.assignments))


def list_training_sets(options: ChainOptions, letter: str) -> tuple[str, ...]:
    """Return the datasets that the task `letter` trains on; the stage `msra` has its own."""
    if options.stage == "msra":
        return models.stages("a2s")["msra"].data.datasets
    return a2s_tasks.TASKS[letter].train


def check_second_input(chain: Chain, letter: str) -> None:
    """Raise DataError if a frame lacks the task's depth, flow or thermal image.

    Otherwise stage 2 would fail hours later.
    """
    task = a2s_tasks.TASKS[letter]
    source = chain.source
    if task.second is None:
        return
    names = (*list_training_sets(chain.options, letter), *task.test)
    for split in (source.split(name) for name in names if name in source.names()):
        if task.second == "flow":
            Dataset(source, split).require_flow()
        for video in split.videos:
            for frame in video.frames:
                if not getattr(frame, task.second):
                    raise DataError(
                        f"{source.file}: {split.dataset}/{video.name}/{frame.name} has no "
                        f"{task.second}, which {task.network} takes. Add it, and rewrite the "
                        "manifest."
                    )
