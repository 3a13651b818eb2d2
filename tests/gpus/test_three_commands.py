"""The commands at the top of the README, as printed, with the default downloads from loopback."""

import atexit
import hashlib
import json
import shlex
from dataclasses import replace

import pytest
import timm
import torch
from safetensors.torch import save_file
from torchvision.models import optical_flow

from gpus.calls import Gpus, start_zygote
from helpers import ROOT, write_video
from helpers.hub import make_default_environment, serve_hub
from helpers.raft_clips import network
from helpers.web import serve_site
from vsodpipe.models.networks import dbsnet

pytestmark = pytest.mark.cuda

MOBILEVIT = "timm/mobilevit_s.cvnets_in1k"
USED_GPU = "the GPU has been used"
VIDEOS = {"train": {"bear": 5, "bus": 4}, "val": {"dog": 4}}


def read_readme_commands():
    text = (ROOT / "README.md").read_text(encoding="utf-8").partition("\n## ")[0]
    lines = (line for line in text.splitlines() if line.startswith("    vsodpipe "))
    return [shlex.split(line, comments=True)[1:] for line in lines]


def write_davis(folder):
    for split, videos in VIDEOS.items():
        (folder / "ImageSets/2016").mkdir(parents=True, exist_ok=True)
        (folder / f"ImageSets/2016/{split}.txt").write_text("\n".join(videos))
        for video, count in videos.items():
            write_video(folder / video, sum(video.encode()), count)
            for source, target in (("RGB", "JPEGImages"), ("GT", "Annotations")):
                (folder / target / "480p").mkdir(parents=True, exist_ok=True)
                (folder / video / source).rename(folder / target / "480p" / video)
            (folder / video).rmdir()


def write_weights(folder):
    """Write random weights; return the name of RAFT's, which has their hash, as torchvision's."""
    folder.mkdir()
    save_file(timm.create_model("mobilevit_s").state_dict(), folder / "mobilevit.safetensors")
    file = folder / "raft.pth"
    torch.save(network("raft_large").state_dict(), file)
    digest = hashlib.sha256(file.read_bytes()).hexdigest()
    return file.rename(file.with_stem(f"raft_large-{digest[:8]}")).name


def report_use_of_gpu():
    if torch.cuda.is_initialized() and torch.cuda.max_memory_allocated():
        print(USED_GPU, flush=True)


def prepare_process(raft_url):
    """Redirect the download of RAFT, and make the recipe short and its frames small."""
    atexit.register(report_use_of_gpu)
    optical_flow.Raft_Large_Weights.DEFAULT.value.url = raft_url
    dbsnet.STAGES = tuple(
        replace(stage, epochs=1, steps_per_epoch=1, data=replace(stage.data, size=(64, 64)))
        for stage in dbsnet.STAGES
    )


def test_raft_then_a_store_then_streaming_then_metrics(tmp_path, tmp_path_factory):
    write_davis(tmp_path / "Downloads/DAVIS")
    raft_file = write_weights(tmp_path / "site")
    work = tmp_path / "work"
    work.mkdir()

    def run_as_typed(*words):
        before = "from gpus.test_three_commands import prepare_process\n"
        before += f"prepare_process('{site.url}/{raft_file}')"
        words = [word.replace("~", str(tmp_path)) for word in words]  # as a shell does
        gpus.run(*words, given="cuda:0", before=before)
        return gpus.printed

    with (
        serve_site(tmp_path / "site") as site,
        serve_hub(MOBILEVIT, tmp_path / "site/mobilevit.safetensors") as hub,
        start_zygote(
            tmp_path_factory.mktemp("gpus"), make_default_environment(tmp_path, hub.url)
        ) as zygote,
    ):
        gpus = Gpus(zygote, work)
        printed = {words[0]: run_as_typed(*words) for words in read_readme_commands()}
        (run,) = (work / "runs").iterdir()
        manifest = ("--manifest", "manifests/davis.json")
        run_as_typed("flow", "DAVIS_test")
        run_as_typed("manifest")
        printed["test"] = run_as_typed("test", "dbsnet", "--checkpoint", str(run), *manifest)
        metrics = run_as_typed("eval", str(run / "maps"), *manifest)

    assert list(printed) == ["import", "flow", "manifest", "train", "test"]
    assert [path for path, _ in site.requests] == [f"/{raft_file}"] and hub.downloads == 1
    assert [name for name, text in printed.items() if USED_GPU in text] == ["flow", "train", "test"]
    assert "flow from raft_large" in printed["flow"]
    metadata = json.loads((run / "run.json").read_text())
    stages = ["pretrain", "finetune"]
    assert (metadata["device"], metadata["stages"]) == ("cuda", stages)
    assert metadata["stages_from_files"] == []
    assert metadata["flow_records"]["DAVIS_train"]["engine"]["engine"] == "raft_large"
    assert printed["train"].count("packing DAVIS_train") == 1
    assert "YouTubeVOS_train" in printed["train"]
    for line in ("cuda, bf16", "streams from datasets/DAVIS_train.64x64.zarr"):
        assert printed["train"].count(line) == len(stages)
    assert len(list((run / "maps").rglob("*.png"))) == VIDEOS["val"]["dog"]
    assert "DAVIS_test" in metrics and "nan" not in metrics
