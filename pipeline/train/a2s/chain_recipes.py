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
    apply_changes,
    choose_stages,
)
from vsodpipe.models.networks import _a2s_tasks as a2s_tasks
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train.a2s import task_data
from vsodpipe.train.a2s.chain_options import (
    Chain,
    ChainOptions,
)

DATASETS_KEY = "data.datasets"
"""Recipe key that chooses the data of stage 1, and so the data that gets pseudo labels."""
RELABEL_KEY = "relabel_from"
"""Recipe key that only applies to stage 2, since stage 1 has no labels."""
JOINT_STAGE = "cdot"
"""The published stage 1 for any tasks. In stage 2, each task has its own."""


def select_tasks(chain: Chain, reporter: Reporter) -> task_data.TaskDatasets:
    """Return the requested tasks that have training data in the manifest, with their datasets.

    Raises DataError if there is none.
    """
    published = task_data.list_published_sets(chain.options.task)
    stages = models.stages("a2s")
    if chain.options.stage == "msra":
        published = dict.fromkeys(published, stages["msra"].data.datasets)
    choices = [a for a in chain.options.assignments if a.partition("=")[0].strip() == DATASETS_KEY]
    chosen = recipe.override(stages["c"], choices).data.datasets if choices else None
    tasks = task_data.choose_training_sets(chain.source, published, chosen)
    for letter, names in tasks.items():
        if chosen is None and names != published[letter]:
            reporter.say(
                f"note: the manifest has none of the recipe's datasets "
                f"({', '.join(published[letter])}), so task {letter} trains on {', '.join(names)}"
            )
    return tasks


def name_full_stage(task: str) -> str:
    """Return the published stage of `a2s` for one or several task letters."""
    return JOINT_STAGE if len(task) > 1 else task


def choose_stage1(options: ChainOptions, tasks: task_data.TaskDatasets) -> recipe.Stage:
    """Return the recipe of stage 1, which trains without labels on the data of all tasks.

    The second input of each task (depth, flow or thermal) only goes to the loss.
    """
    name = options.stage or name_full_stage(options.task)
    (stage,) = choose_stages("a2s", [name], [], options.backbone_weights)
    sets = tuple(name for names in tasks.values() for name in names)
    second_inputs = {a2s_tasks.TASKS[letter].second for letter in tasks}
    all_aux_inputs = models.stages("a2s")["cdot"].data.aux_inputs
    aux_inputs = tuple(key for key in all_aux_inputs if key in second_inputs)
    stage = replace(
        stage, data=replace(stage.data, datasets=sets, aux_inputs=aux_inputs, labels=False)
    )
    assignments = [a for a in options.assignments if a.partition("=")[0].strip() != RELABEL_KEY]
    return apply_changes(stage, assignments)


def choose_stage2(options: ChainOptions, letter: str) -> recipe.Stage:
    """Return the recipe of stage 2 for one task, whose network also takes the second input."""
    task = a2s_tasks.TASKS[letter]
    name = letter if options.stage == JOINT_STAGE else options.stage or letter
    (stage,) = choose_stages(task.network, [name], [], options.backbone_weights)
    inputs = ("img", task.second) if task.second else ("img",)
    stage = replace(stage, data=replace(stage.data, inputs=inputs))
    return apply_changes(stage, options.assignments)


def check_second_input(chain: Chain, letter: str, training: tuple[str, ...]) -> None:
    """Raise DataError if a frame lacks the task's depth, flow or thermal image.

    Otherwise stage 2 would fail hours later.
    """
    task = a2s_tasks.TASKS[letter]
    source = chain.source
    if task.second is None:
        return
    names = (*training, *task_data.list_test_sets(source, letter, training))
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
