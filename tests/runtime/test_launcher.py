"""What the variables of torchrun and srun mean for a process."""

import pytest
import torch

from vsodpipe import commands
from vsodpipe.errors import UsageError, VsodpipeError
from vsodpipe.flows import job as flow_job
from vsodpipe.runtime import devices
from vsodpipe.runtime.launcher import Launch, read_launch
from vsodpipe.train import distributed, run_folder

SRUN = (
    "SLURM_STEP_NUM_TASKS=11 SLURM_STEP_TASKS_PER_NODE=4(x2),3 SLURM_NODEID=2 SLURM_PROCID=9 "
    "SLURM_LOCALID=1"
)
ADDRESS = "MASTER_ADDR=127.0.0.1 MASTER_PORT=1"
SRUN_RANK = f"{SRUN} {ADDRESS} WORLD_SIZE=11"
TORCHRUN = "RANK=6 WORLD_SIZE=8 LOCAL_RANK=2 LOCAL_WORLD_SIZE=4"


@pytest.fixture
def export(monkeypatch):
    def set_variables(assignments):
        for assignment in assignments.split():
            monkeypatch.setenv(*assignment.split("="))

    return set_variables


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ("WORLD_SIZE= RANK=x", Launch()),
        (f"{ADDRESS} WORLD_SIZE=2 SLURM_NTASKS=2 SLURM_PROCID=0", Launch(unused_world_size=2)),
        (f"{SRUN} {TORCHRUN}", Launch("torchrun", 6, 8, 2, 4)),
        (SRUN_RANK, Launch("srun", 9, 11, 1, 3)),
        (f"{SRUN_RANK} RANK=9 SLURM_GPUS_ON_NODE=4", Launch("srun", 9, 11, 1, 3, node_gpus=4)),
        (f"{SRUN_RANK} RANK=9 LOCAL_RANK=0 LOCAL_WORLD_SIZE=1", Launch("torchrun", 9, 11, 0, 1)),
        (f"{SRUN} {ADDRESS}", Launch("srun", 0, 1, 1, 3, 11)),
        (f"{SRUN} WORLD_SIZE=11", Launch("srun", 0, 1, 1, 3, 11, 11)),
        (f"{SRUN} {ADDRESS} WORLD_SIZE=5", Launch("srun", 0, 1, 1, 3, 11, 5)),
    ],
)
def test_the_variables_are_read(export, variables, expected):
    export(variables)
    assert read_launch() == expected


@pytest.mark.parametrize("variables", ["WORLD_SIZE=2", TORCHRUN, SRUN_RANK])
def test_python_gets_its_result_in_every_rank(export, data_root, variables):
    export(variables)
    assert commands.flow("TINY_test", engine="dis", data=data_root)["frames"] == 5


@pytest.mark.parametrize(
    ("variables", "options", "expected"),
    [
        (SRUN, {}, "cuda:1"),
        (TORCHRUN, {"device": "cuda"}, "cuda:0"),
        (SRUN, {"device": "cuda:0"}, "cuda:0"),
        (SRUN, {"engine": "dis"}, "auto"),
        (SRUN, {"cluster": "local:2"}, "auto"),
    ],
)
def test_tasks_of_flow_take_one_gpu_each(export, monkeypatch, quiet, variables, options, expected):
    export(variables)
    monkeypatch.setattr(devices, "count_devices", lambda kind: 2)
    monkeypatch.setattr(flow_job, "create_engine", lambda *_, device, **__: device)
    assert flow_job.create_job_engine(flow_job.JobOptions(names=[], **options), quiet) == expected


@pytest.mark.parametrize(("gpus", "expected"), [(1, "cuda:0"), (3, "cuda:1")])
def test_a_rank_of_srun_finds_its_gpu(export, monkeypatch, gpus, expected):
    export(SRUN_RANK)
    monkeypatch.setattr(torch.cuda, "device_count", lambda: gpus)
    assert distributed.assign_device("cuda") == expected


@pytest.mark.parametrize("wrapper", ["", "RANK=9"])
def test_ranks_of_srun_that_see_one_gpu_must_not_share_it(export, monkeypatch, wrapper):
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 1)
    export(f"{SRUN_RANK} {wrapper} SLURM_GPUS_ON_NODE=3")
    assert distributed.assign_device("cuda") == "cuda:0"
    export("SLURM_GPUS_ON_NODE=1")
    with pytest.raises(UsageError, match="more processes than there are GPUs.*--ntasks-per-node"):
        distributed.assign_device("cuda")


@pytest.mark.parametrize("variables", [SRUN, "WORLD_SIZE=11"])
def test_independent_trainings_that_clash_name_torchrun(export, data_root, variables):
    export(variables)
    with distributed.join_process_group(distributed.assign_device("cuda")) as ranks:
        assert ranks.world == 1
    with pytest.raises(UsageError, match="already exists.*torchrun .*--nproc-per-node 11"):
        run_folder.check_new(data_root)


def test_a_rank_without_an_address_says_so(export, monkeypatch):
    export(TORCHRUN)
    monkeypatch.delenv("MASTER_ADDR", raising=False)
    with pytest.raises(VsodpipeError, match="rank 6 of 8 cannot join.*Set MASTER_ADDR"):
        distributed.join_process_group("cpu").__enter__()


TWO_TRAININGS = """
import time
from vsodpipe.train.distributed import join_process_group

for _ in range(2):
    with join_process_group("cpu") as ranks:
        print("ranks", ranks.gather(ranks.rank), flush=True)
    time.sleep(0.3 * ranks.rank)  # the other rank looks for the address of this one meanwhile
"""


@pytest.mark.slow
def test_ranks_can_train_twice(forks):
    for rank in forks.ranks(2, code=TWO_TRAININGS):
        assert (rank.code, rank.out.count("ranks [0, 1]")) == (0, 2), rank.err
