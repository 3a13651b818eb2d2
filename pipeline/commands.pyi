# Generated from the declarations of the commands by: python -m vsodpipe.cli.stub

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Literal

def demo(*, out: str | Path = "vsodpipe-demo", quiet: bool = False) -> dict[str, Any]:
    """Try every step offline on small synthetic clips, in a few minutes.

    Args:
        out: Output folder.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe demo --json` prints. Raises VsodpipeError.
    """

def doctor() -> dict[str, Any]:
    """Show versions and devices of this machine, and what is missing for which command.

    Args:

    Returns what `vsodpipe doctor --json` prints. Raises VsodpipeError.
    """

def import_(
    name: str | Path,
    *source: str | Path | Iterable[str | Path],
    own: bool = False,
    masks: str | Path | None = None,
    class_: str | Path | Iterable[str | Path] | None = None,
    void: str | Path | Iterable[str | Path] | None = None,
    map: str | Path | Iterable[str | Path] | None = None,
    stride: int | None = None,
    damaged: bool = False,
    masks_as: Literal["white", "black", "objects", "alpha", "auto"] | None = None,
    data: str | Path | None = None,
    force: bool = False,
    remove: str | Path | Iterable[str | Path] | None = None,
    unlabelled: Literal["skip", "empty"] | None = None,
    attributes: str | Path | None = None,
    confirm: str | Path | Iterable[str | Path] | None = None,
    quiet: bool = False,
) -> dict[str, Any]:
    """Check a downloaded dataset, or your own videos, and link it into the data root.

    Args:
        name: Dataset card, such as davis; with own, a new name.
        source: Downloaded folder or archive; with own, your videos (default: as before).
        own: Import your own videos: folders, video files, globs, patterns, archives.
        masks: With own: folder, archive, export, or pattern such as 'gt/{video}_{frame+1}.png'
            (default: found near the videos), or none.
        class_: The foreground: a number or R,G,B in mask images, or a class of exported labels; or
            a list.
        void: Unlabelled pixels: a number or R,G,B in mask images, or none; or a list.
        map: Add maps of your own as the key NAME; or a list. NAME:ROLE sets the role: image, mask,
            labels, scalar, float or float3 (default: detected). FOLDER may be a pattern. The names
            flow, flow_backward and occlusion take flow that you already have. An import takes maps
            only with own.
        stride: Import every Nth frame (default: as the card says).
        damaged: With own: accept video files with corrupt frames.
        masks_as: What counts as foreground in the masks (default: as before, else auto).
        data: Data root (default: $VSODPIPE_DATA or ./datasets).
        force: Replace existing results.
        remove: With own: remove a video, which needs no SOURCE; or a list, * is any text.
        unlabelled: empty: in videos with masks, frames without one show no object, and get an empty
            mask (default: skip).
        attributes: Labels, captions or subjects: a CSV, TSV or JSON file with a row for each video
            and a column video, or a list of PATH LABEL.
        confirm: Accept the masks, maps and rows of a video that was moved, replaced or deleted; or
            a list, * is any text.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe import --json` prints. Raises VsodpipeError.
    """

def flow(
    *names: str | Path | Iterable[str | Path],
    engine: str | Path | None = None,
    weights: str | Path | None = None,
    updates: int | None = None,
    tolerance: float | None = None,
    preset: Literal["ultrafast", "fast", "medium"] | None = None,
    precision: Literal["fp32", "tf32", "bf16", "fp16"] | None = None,
    batch: int | None = None,
    compile: bool = False,
    memory: float | None = None,
    max_side: int | None = None,
    direction: Literal["forward", "backward", "both"] = "forward",
    gap: int | None = None,
    tail: Literal["backward", "repeat", "zero", "none"] | None = None,
    format: Literal["jpg", "png", "flo", "kitti", "vectors"]
    | Iterable[Literal["jpg", "png", "flo", "kitti", "vectors"]]
    | None = None,
    colour: str | Path | None = None,
    occlusion: bool = False,
    out: str | Path | None = None,
    video: str | Path | Iterable[str | Path] | None = None,
    preview: str | Path | None = None,
    dry_run: bool = False,
    cluster: str | Path | None = None,
    device: str | Iterable[str] = "auto",
    data: str | Path | None = None,
    force: bool = False,
    cuts: Literal["auto", "none"] | None = None,
    quiet: bool = False,
) -> dict[str, Any]:
    """Compute the optical flow of datasets or videos.

    Args:
        names: Datasets, lists or folders of frames, video files, or quoted globs.
        engine: Flow engine, or your own FILE.py (default: as in the existing flow or the training
            split, else raft_large).
        weights: RAFT weights: a file, which also selects its network, or a name such as C_T_V1.
        updates: RAFT iterations per frame pair (default: 20).
        tolerance: Stop RAFT for a pair once an iteration moves its flow by less than this on
            average, such as 0.1, but not before the third; updates is then the maximum. 0 turns it
            off.
        preset: DIS preset (default: medium).
        precision: Precision of the convolutions of RAFT (default: as in PyTorch, tf32 on NVIDIA
            GPUs since Ampere, else fp32). bf16 may also be faster on a CPU with bf16 instructions;
            see vsodpipe doctor.
        batch: RAFT batch size in frame pairs (default: by device).
        compile: On an NVIDIA GPU, run RAFT with its own Triton kernels and CUDA graphs. They have
            not yet run on a real card.
        memory: Limit of RAFT's peak memory, RAM or VRAM (default: what is free).
        max_side: Compute flow on frames downscaled to this longest side in pixels; 0 turns it off.
        direction: forward: frame t to t+gap; backward: t to t-gap.
        gap: Distance between the two frames of a pair (default: 1).
        tail: Flow of the last frame (default: backward, to the frame before it).
        format: Flow images (jpg, png), a file of vectors per frame (flo, kitti), or one zarr array
            per video (vectors); or a list (default: jpg).
        colour: Normalisation of flow images: by the largest motion of the frame or of the video, or
            radius:N for N pixels (default: frame).
        occlusion: Also write occlusion masks as PNG (255: occluded).
        out: Output folder (default: next to the frames).
        video: Only this video; or a list.
        preview: Visualise frames next to their flow: .png, .jpg or .mp4.
        dry_run: Only estimate size, memory and time.
        cluster: Dask cluster: local:N for N processes, or the tcp:// address of a scheduler.
        device: auto, cpu, cuda, cuda:1, xpu or mps.
        data: Data root (default: $VSODPIPE_DATA or ./datasets).
        force: Replace flow that has other settings or was edited. Settings that you leave out are
            kept, and so is intact flow; delete its folder to compute it again.
        cuts: none: the videos have no cuts, however much two frames differ, as in a time lapse
            (default: as in the existing result, else auto, which detects cuts).
        quiet: Print warnings and errors only.

    Returns what `vsodpipe flow --json` prints. Raises VsodpipeError.
    """

def manifest(
    *names: str | Path | Iterable[str | Path],
    name: str | Path | None = None,
    split: str | Path | None = None,
    video: str | Path | Iterable[str | Path] | None = None,
    where: str | Path | None = None,
    sample: int | None = None,
    hold_out: float | str | None = None,
    seed: int | None = None,
    weight: str | Path | Iterable[str | Path] | Mapping[str, float] | None = None,
    check: bool = False,
    quick: bool = False,
    root: str | Path | None = None,
    layout: Literal["dpa", "tmo", "ianet", "a2s", "smcf", "davsod"] | None = None,
    masks_as: Literal["white", "black", "objects", "alpha", "auto"] | None = None,
    preview: int | None = None,
    out: str | Path = "manifests",
    data: str | Path | None = None,
    class_: str | Path | Iterable[str | Path] | None = None,
    void: str | Path | Iterable[str | Path] | None = None,
    cuts: Literal["auto", "none"] | None = None,
    by: str | Path | None = None,
    quiet: bool = False,
) -> dict[str, Any]:
    """Write manifests: checked lists of frames, masks and flow, for training and evaluation.

    Args:
        names: Datasets, groups, folders, stores or manifests (default: all datasets).
        name: Write a single manifest with this name.
        split: Only this split: train, val or test.
        video: Only videos with this name or quoted glob; or a list.
        where: Only frames for which this holds: comparisons of attributes or columns of stats,
            joined by and, or, not. p10 is a quantile, video.motion the median of a video.
        sample: Random sample of N videos per dataset.
        hold_out: Split by video into train and val: about this share is val, or the videos for
            which an expression such as 'fold == 2' holds.
        seed: Random seed of sample and hold_out (default: 0).
        weight: Sampling weight of a dataset in training; or a list.
        check: Check existing manifests, all their files, and leaks.
        quick: With check: read only the headers of some images.
        root: Folder that the paths in a .txt are relative to.
        layout: Read a folder in the layout of this published code.
        masks_as: What counts as foreground in the masks (default: as before, else auto).
        preview: Also write a contact sheet with N frames per dataset.
        out: Output folder.
        data: Data root (default: $VSODPIPE_DATA or ./datasets).
        class_: The foreground: a number or R,G,B in mask images, or a class of exported labels; or
            a list.
        void: Unlabelled pixels: a number or R,G,B in mask images, or none; or a list.
        cuts: With where: none says that the videos have no cuts (default: auto).
        by: With hold_out: videos with the same value, as of a patient, stay in one split (default:
            as in the existing manifest; none takes that back).
        quiet: Print warnings and errors only.

    Returns what `vsodpipe manifest --json` prints. Raises VsodpipeError.
    """

def train(
    model: str | Path,
    *,
    manifest: str | Path,
    stage: str | Path | Iterable[str | Path] | None = None,
    recipe: str | Path | None = None,
    set: str | Path | Iterable[str | Path] | Mapping[str, Any] | None = None,
    backbone_weights: str | Path | None = None,
    task: str | Path | None = None,
    init: str | Path | Iterable[str | Path] | None = None,
    strict_data: bool = False,
    run: str | Path | None = None,
    resume: str | Path | None = None,
    log: Literal["tensorboard", "wandb", "mlflow"]
    | Iterable[Literal["tensorboard", "wandb", "mlflow"]]
    | None = None,
    compile: bool = False,
    workers: int | None = None,
    cache_dir: str | Path | None = None,
    cache_size: float = 16.0,
    device: str | Iterable[str] = "auto",
    cluster: str | Path | None = None,
    allow_outdated: bool = False,
    quiet: bool = False,
) -> dict[str, Any]:
    """Train a network with its built-in recipe or your own. Multi-GPU (DDP) with torchrun. On a
    CPU, it trains a small variant of a built-in network. Only --stage selects the full network
    there. With --init, it trains the variant of those weights.

    Args:
        model: Network, such as dbsnet, or your own: FILE.py. a2s-v2 runs both stages of A2S-v2.
        manifest: Manifest (.json, .txt, .csv), dataset, folder or store; a name, path or URL.
        stage: Stage to run; or a list (default: the full recipe; without a GPU: cpu).
        recipe: Recipe file, as printed by `vsodpipe recipe`.
        set: Change a key of the recipe; or a list. Common ones: epochs=20, batch=4,
            'data.size=[256,448]', optim.lr=1e-4. `vsodpipe recipe` prints all.
        backbone_weights: Pretrained weights of the backbone: imagenet, a file, or none (random).
        task: For a2s-v2: c (RGB), d (RGB-D), o (video), t (RGB-T), or several jointly: cdot.
        init: Run, checkpoint or state dict to start from; repeat it to join several.
        strict_data: Fail if the manifest lacks a dataset of the recipe.
        run: Run folder; the same command resumes it (default: runs/MODEL-TIME).
        resume: Run folder to resume, with its saved recipe.
        log: Additional logger; or a list.
        compile: Use CUDA graphs or torch.compile.
        workers: Data loading threads (default: on a GPU, one per core up to 8; else 0).
        cache_dir: Local cache for the shards of a remote store (default: none), and for the
            features of a read-only store (default: ~/.cache/vsodpipe).
        cache_size: Maximum size of the cached shards.
        device: auto, cpu, cuda, cuda:1, xpu or mps.
        cluster: Dask cluster for packing stores and features: local:N or tcp://SCHEDULER:PORT.
        allow_outdated: Use the data as it is stored, even if its sources have changed.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe train --json` prints. Raises VsodpipeError.
    """

def test(
    model: str | Path | None = None,
    *,
    checkpoint: str | Path | None = None,
    manifest: str | Path | None = None,
    dataset: str | Path | Iterable[str | Path] | None = None,
    out: str | Path | None = None,
    crf: Literal["dss", "a2s"] | None = None,
    batch: int = 0,
    device: str | Iterable[str] = "auto",
    network: str | Path | Iterable[str | Path] | None = None,
    force: bool = False,
    allow_outdated: bool = False,
    quiet: bool = False,
) -> dict[str, Any]:
    """Run inference on a manifest: saliency maps for all its datasets but the training sets.

    Args:
        model: Run folder. With checkpoint, a network instead: such as dbsnet, or FILE.py.
        checkpoint: Checkpoint file or run folder.
        manifest: Manifest, dataset, folder or store (default: the run's).
        dataset: Use only this dataset of the manifest; or a list.
        out: Folder for the saliency maps (default: maps in the run folder).
        crf: Refine the saliency maps with a dense CRF; they go to maps-NAME.
        batch: Batch size; 0 means 8 frames on CUDA, else 1 frame or clip.
        device: auto, cpu, cuda, or a list for multi-GPU inference: cuda:0,cuda:1.
        network: Python file of your own network, if the run used one.
        force: Replace existing results.
        allow_outdated: Use the data as it is stored, even if its sources have changed.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe test --json` prints. Raises VsodpipeError.
    """

def eval(
    *folders: str | Path | Iterable[str | Path],
    manifest: str | Path | Iterable[str | Path] | None = None,
    truth: str | Path | None = None,
    protocol: Literal[
        "davis16",
        "davsod",
        "pysod",
        "a2s",
        "fbms",
        "ytobj",
        "tmo",
        "davis17",
        "davis17-unsupervised",
    ]
    | None = None,
    frames: Literal["trim", "inner", "all", "non-empty"] | None = None,
    resize: bool = False,
    skip_void: bool = False,
    partial: bool = False,
    masks_as: Literal["white", "black", "objects", "alpha", "auto"] | None = None,
    workers: int | None = None,
    metric: str | Path | Iterable[str | Path] | None = None,
    curves: str | Path | None = None,
    attributes: str | Path | None = None,
    compare: bool = False,
    wide: bool = False,
    quoted: str | Path | None = None,
    percent: bool = False,
    class_: str | Path | Iterable[str | Path] | None = None,
    void: str | Path | Iterable[str | Path] | None = None,
    allow_outdated: bool = False,
    quiet: bool = False,
) -> dict[str, Any]:
    """Evaluate saliency maps or optical flow of one or more methods, per video and in total.

    Args:
        folders: Runs; folders or zip files of saliency maps, one per method, dataset or video; or a
            pattern such as 'out/{video}_{frame}.png'. Or folders of flow.
        manifest: Manifest, dataset or store with the masks; or a list (default: the run's).
        truth: Ground truth without frames: a folder of masks, flat or with a subfolder for each
            video; or of flow vectors (.flo, KITTI PNG).
        protocol: Evaluation protocol (default: that of the dataset).
        frames: Frames to evaluate (default: as the protocol says).
        resize: Resize saliency maps to the size of the ground truth.
        skip_void: Leave void pixels out, even if the protocol counts them.
        partial: Evaluate even if some saliency maps are missing.
        masks_as: What counts as foreground in the masks (default: as before, else auto).
        workers: Number of processes (default: one per core).
        metric: Metric to show, such as max_f; or a list (default: as the protocol says).
        curves: Plot precision-recall and F-measure curves: .png, .svg or .pdf.
        attributes: Metrics for each value of this attribute, or for the db_info.yml of DAVIS.
        compare: Test the first method against the others, and name what differs between runs.
        wide: One table with the datasets side by side, and means over seeds.
        quoted: CSV file of published results to show beside yours; see docs/formats.md.
        percent: Print 86.8 for 0.868 in tables; MAE stays a fraction.
        class_: The foreground: a number or R,G,B in mask images, or a class of exported labels; or
            a list.
        void: Unlabelled pixels: a number or R,G,B in mask images, or none; or a list.
        allow_outdated: Use the data as it is stored, even if its sources have changed.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe eval --json` prints. Raises VsodpipeError.
    """

def report(
    *places: str | Path | Iterable[str | Path],
    manifest: str | Path | Iterable[str | Path] | None = None,
    out: str | Path = "report.html",
    protocol: Literal[
        "davis16",
        "davsod",
        "pysod",
        "a2s",
        "fbms",
        "ytobj",
        "tmo",
        "davis17",
        "davis17-unsupervised",
    ]
    | None = None,
    frames: Literal["trim", "inner", "all", "non-empty"] | None = None,
    resize: bool = False,
    skip_void: bool = False,
    partial: bool = False,
    workers: int | None = None,
    quoted: str | Path | None = None,
    allow_outdated: bool = False,
    quiet: bool = False,
) -> dict[str, Any]:
    """Write an HTML report that compares runs: metrics, curves, example frames, training.

    Args:
        places: Run folders, or folders of saliency maps as for eval.
        manifest: Manifest, dataset or store with the masks; or a list (default: the run's).
        out: HTML file to write.
        protocol: Evaluation protocol (default: that of the dataset).
        frames: Frames to evaluate (default: as the protocol says).
        resize: Resize saliency maps to the size of the ground truth.
        skip_void: Leave void pixels out, even if the protocol counts them.
        partial: Evaluate even if some saliency maps are missing.
        workers: Number of processes (default: one per core).
        quoted: CSV file of published results to show beside yours; see docs/formats.md.
        allow_outdated: Use the data as it is stored, even if its sources have changed.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe report --json` prints. Raises VsodpipeError.
    """

def update(
    path: str | Path | None = None,
    *,
    confirm: str | Path | Iterable[str | Path] | None = None,
    dry_run: bool = False,
    quiet: bool = False,
) -> dict[str, Any]:
    """Bring datasets, flow, manifests and stores up to date with your files. It never trains.

    Args:
        path: Dataset folder, manifest or store to update with its inputs; any result that trace
            takes, for its data; or a project folder (default: the current one).
        confirm: Accept the masks, maps and rows of a video that was moved, replaced or deleted; or
            a list, * is any text.
        dry_run: Only print the plan.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe update --json` prints. Raises VsodpipeError.
    """

def trace(path: str | Path | None = None) -> dict[str, Any]:
    """Show what a result was made from, what has changed since, and the commands that update it.

    Args:
        path: Metrics, saliency maps, run, checkpoint, store, manifest, flow, imported dataset or
            report (default: the status of the whole project).

    Returns what `vsodpipe trace --json` prints. Raises VsodpipeError.
    """

def pack(
    name: str | Path | Iterable[str | Path],
    *more: str | Path | Iterable[str | Path],
    format: Literal["zarr", "hdf5"] = "zarr",
    size: tuple[int, int] | int | str | None = None,
    compression: Literal["raw", "lossless", "jpeg", "small", "video"] | None = None,
    flow: Literal["images", "vectors", "both"] | None = None,
    flow_error: float | None = None,
    for_: str | Path | None = None,
    stage: str | Path | None = None,
    out: str | Path | None = None,
    remove: str | Path | Iterable[str | Path] | None = None,
    engine: str | Path | None = None,
    weights: str | Path | None = None,
    updates: int | None = None,
    tolerance: float | None = None,
    preset: Literal["ultrafast", "fast", "medium"] | None = None,
    precision: Literal["fp32", "tf32", "bf16", "fp16"] | None = None,
    batch: int | None = None,
    compile: bool = False,
    memory: float | None = None,
    max_side: int | None = None,
    direction: Literal["forward", "both"] | None = None,
    occlusion: bool = False,
    masks: str | Path | None = None,
    masks_as: Literal["white", "black", "objects", "alpha", "auto"] | None = None,
    map: str | Path | Iterable[str | Path] | None = None,
    segments: str | Path | None = None,
    attributes: str | Path | None = None,
    stride: int | None = None,
    fps: float | None = None,
    skip_bad: bool = False,
    dry_run: bool = False,
    cluster: str | Path | None = None,
    device: str | Iterable[str] = "auto",
    data: str | Path | None = None,
    force: bool = False,
    unlabelled: Literal["skip", "empty"] | None = None,
    class_: str | Path | Iterable[str | Path] | None = None,
    void: str | Path | Iterable[str | Path] | None = None,
    cuts: Literal["auto", "none"] | None = None,
    no_occlusion: bool = False,
    allow_outdated: bool = False,
    confirm: str | Path | Iterable[str | Path] | None = None,
    quiet: bool = False,
) -> dict[str, Any]:
    """Pack videos or a dataset, with masks and flow, into a zarr store.

    Args:
        name: Dataset, manifest, store to update, or videos: a file, folder, glob, pattern, archive,
            URL or list.
        more: More videos.
        format: Store format; hdf5 is only for a dataset or manifest.
        size: Stored size in pixels: N, HEIGHTxWIDTH, 480p (always 480x854), native, or short:N for
            the short side at the same aspect ratio (default: as in the store, else 384).
        compression: raw loads fastest; small is jpeg at a lower quality; video is the smallest,
            with H.264 frames and lossy flow vectors (default: as in the store, else raw).
        flow: Flow to store; missing images are rendered from the vectors on reading (default: both
            if it is computed here, else images; with compression video, vectors if any).
        flow_error: With compression video: largest error of a flow vector, in pixels of the stored
            size (default: as in the store, else 0.25).
        for_: Take size and arrays from the recipe of this network, cached features included.
        stage: With for_: the stage (default: the last that train runs here).
        out: Path or URL to write (default: DATA/NAME.zarr, where train finds it).
        remove: Remove a video from the store, which may be the SOURCE; or a list, * is any text.
        engine: Compute flow while packing, with an engine such as dis, or your own FILE.py.
        weights: RAFT weights: a file, which also selects its network, or a name such as C_T_V1.
        updates: RAFT iterations per frame pair (default: 20).
        tolerance: Stop RAFT for a pair once an iteration moves its flow by less than this on
            average, such as 0.1, but not before the third; updates is then the maximum. 0 turns it
            off.
        preset: DIS preset (default: medium).
        precision: Precision of the convolutions of RAFT (default: as in PyTorch, tf32 on NVIDIA
            GPUs since Ampere, else fp32). bf16 may also be faster on a CPU with bf16 instructions;
            see vsodpipe doctor.
        batch: RAFT batch size in frame pairs (default: by device).
        compile: On an NVIDIA GPU, run RAFT with its own Triton kernels and CUDA graphs. They have
            not yet run on a real card.
        memory: Limit of RAFT's peak memory, RAM or VRAM (default: what is free).
        max_side: Compute flow on frames downscaled to this longest side in pixels; 0 turns it off.
        direction: both: also store backward flow, as vectors (default: forward).
        occlusion: Also store occlusion masks (forward-backward consistency).
        masks: Folder, archive or URL with a folder of masks for each video, the export of a
            labelling tool, a pattern such as 'gt/{video}_{frame+1}.png', or none.
        masks_as: What counts as foreground in the masks (default: as before, else auto).
        map: Add maps of your own as the key NAME; or a list. NAME:ROLE sets the role: image, mask,
            labels, scalar, float or float3 (default: detected). FOLDER may be a pattern. The names
            flow, flow_backward and occlusion take flow that you already have. An import takes maps
            only with --own.
        segments: Pack parts of long recordings: a CSV file with the columns video, start, end and
            optionally name. Each row becomes a video, and further columns its attributes.
        attributes: Labels, captions or subjects: a CSV, TSV or JSON file with a row for each video
            and a column video, or a list of PATH LABEL.
        stride: Store every Nth frame of a video.
        fps: Store at most this many frames per second.
        skip_bad: List unreadable videos, those on which the engine fails, and rows without frames,
            and continue without them.
        dry_run: Only estimate size, time, and what an update copies.
        cluster: Dask cluster: local:N for N processes, or the tcp:// address of a scheduler.
        device: auto, cpu, cuda, cuda:1, xpu or mps.
        data: Data root (default: $VSODPIPE_DATA or ./datasets).
        force: Replace existing results.
        unlabelled: empty: in videos with masks, frames without one show no object, and get an empty
            mask (default: skip).
        class_: The foreground: a number or R,G,B in mask images, or a class of exported labels; or
            a list.
        void: Unlabelled pixels: a number or R,G,B in mask images, or none; or a list.
        cuts: none: the videos have no cuts, however much two frames differ, as in a time lapse
            (default: as in the existing result, else auto, which detects cuts).
        no_occlusion: With force: drop the occlusion masks of the store.
        allow_outdated: Use the data as it is stored, even if its sources have changed.
        confirm: Accept the masks, maps and rows of a video that was moved, replaced or deleted; or
            a list, * is any text.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe pack --json` prints. Raises VsodpipeError.
    """

def store(
    url: str | Path,
    *,
    check: bool = False,
    preview: str | Path | None = None,
    data: str | Path | None = None,
    quiet: bool = False,
) -> dict[str, Any]:
    """Show the contents of a store, or verify its checksums.

    Args:
        url: Name, path or URL of a .zarr or .h5 store.
        check: Verify all checksums, also those of the source files.
        preview: Write a contact sheet of its frames: .jpg or .png.
        data: Data root (default: $VSODPIPE_DATA or ./datasets).
        quiet: Print warnings and errors only.

    Returns what `vsodpipe store --json` prints. Raises VsodpipeError.
    """

def unpack(
    url: str | Path, *, out: str | Path, force: bool = False, quiet: bool = False
) -> dict[str, Any]:
    """Turn a store back into image files.

    Args:
        url: Name, path or URL of a .zarr or .h5 store.
        out: Data root to write to.
        force: Replace existing results.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe unpack --json` prints. Raises VsodpipeError.
    """

def predict(
    *names: str | Path | Iterable[str | Path],
    checkpoint: str | Path | Iterable[str | Path] | Mapping[str, str | Path] | None = None,
    out: str | Path | None = None,
    no_overlay: bool = False,
    write: str | Iterable[str] = "maps,overlay",
    audio: bool = False,
    fps: float | None = None,
    keep_flow: bool = False,
    network: str | Path | Iterable[str | Path] | None = None,
    crf: Literal["dss", "a2s"] | None = None,
    engine: str | Path | None = None,
    weights: str | Path | None = None,
    updates: int | None = None,
    tolerance: float | None = None,
    preset: Literal["ultrafast", "fast", "medium"] | None = None,
    precision: Literal["fp32", "tf32", "bf16", "fp16"] | None = None,
    flow_batch: int | None = None,
    compile: bool = False,
    memory: float | None = None,
    max_side: int | None = None,
    colour: str | Path | None = None,
    tail: Literal["backward", "repeat", "zero"] | None = None,
    batch: int = 0,
    device: str | Iterable[str] = "auto",
    data: str | Path | None = None,
    force: bool = False,
    cuts: Literal["auto", "none"] | None = None,
    quiet: bool = False,
) -> dict[str, Any]:
    """Run inference on any video: saliency maps, and a video that shows them beside the flow.

    Args:
        names: Video files, folders of frames or videos, or quoted globs.
        checkpoint: Run folder or checkpoint, or NAME=PATH; repeat it to compare networks (default:
            `objects`; `motion` needs no download).
        out: Output folder (default: next to the videos).
        no_overlay: Write only the saliency maps, no side-by-side video.
        write: Outputs: maps (saliency maps), overlay (side by side), tint (the tinted video), matte
            (the saliency maps as a video), cutout (transparent PNG files), prores, webm
            (transparent videos), boxes (JSON as in COCO).
        audio: Copy the video's audio track into the overlay.
        fps: Frame rate for folders of frames (default: 24).
        keep_flow: Also save the optical flow, as `vsodpipe flow` does.
        network: Python file of your own network, if the run used one.
        crf: Refine the saliency maps with a dense CRF.
        engine: Flow engine (default: as in training if known, else raft_large).
        weights: RAFT weights: a file, which also selects its network, or a name such as C_T_V1.
        updates: RAFT iterations per frame pair (default: 20).
        tolerance: Stop RAFT for a pair once an iteration moves its flow by less than this on
            average, such as 0.1, but not before the third; updates is then the maximum. 0 turns it
            off.
        preset: DIS preset (default: medium).
        precision: Precision of the convolutions of RAFT (default: as in PyTorch, tf32 on NVIDIA
            GPUs since Ampere, else fp32). bf16 may also be faster on a CPU with bf16 instructions;
            see vsodpipe doctor.
        flow_batch: RAFT batch size in frame pairs (default: by device).
        compile: On an NVIDIA GPU, run RAFT with its own Triton kernels and CUDA graphs. They have
            not yet run on a real card.
        memory: Limit of RAFT's peak memory, RAM or VRAM (default: what is free).
        max_side: Compute flow on frames downscaled to this longest side in pixels; 0 turns it off.
        colour: Flow image normalisation: frame, video or radius:N (default: as in training).
        tail: Flow of the last frame (default: as in training).
        batch: Batch size; 0 means 8 frames on CUDA, else 1 frame or clip.
        device: auto, cpu, cuda, cuda:1, xpu or mps.
        data: Data root (default: $VSODPIPE_DATA or ./datasets).
        force: Replace existing results.
        cuts: none: the videos have no cuts (default: as in training, else auto).
        quiet: Print warnings and errors only.

    Returns what `vsodpipe predict --json` prints. Raises VsodpipeError.
    """

def run(
    name: str | Path,
    source: str | Path | None = None,
    *,
    network: str | Path | Iterable[str | Path] | None = None,
    with_: str | Path | Iterable[str | Path] | None = None,
    no_objects: bool = False,
    stage: str | Path | Iterable[str | Path] | None = None,
    set: str | Path | Iterable[str | Path] | Mapping[str, Any] | None = None,
    backbone_weights: str | Path | None = None,
    task: str | Path | None = None,
    engine: str | Path | None = None,
    weights: str | Path | None = None,
    updates: int | None = None,
    tolerance: float | None = None,
    preset: Literal["ultrafast", "fast", "medium"] | None = None,
    precision: Literal["fp32", "tf32", "bf16", "fp16"] | None = None,
    flow_batch: int | None = None,
    compile: bool = False,
    memory: float | None = None,
    max_side: int | None = None,
    out: str | Path | None = None,
    manifests: str | Path = "manifests",
    dry_run: bool = False,
    force: bool = False,
    cluster: str | Path | None = None,
    device: str | Iterable[str] = "auto",
    data: str | Path | None = None,
    cuts: Literal["auto", "none"] | None = None,
    allow_outdated: bool = False,
    quiet: bool = False,
) -> dict[str, Any]:
    """Go from a download to a table: import, flow, train, test and compare networks. Of a dataset
    with only one split, about a fifth of the videos is held out for evaluation.

    Args:
        name: Dataset (davis; cars for cars_train and cars_test), store or manifest.
        source: Its downloaded folder or archive, unless it is imported.
        network: Network to train: a name, a2s-v2, or your FILE.py; or a list (default: dbsnet).
        with_: Add the training split of another imported dataset, such as duts; or a list.
        no_objects: Leave out the pretrained network objects and its download.
        stage: Stage of every network; or a list (default: the full recipe; on a CPU, cpu).
        set: Change a recipe key of every network, such as epochs=2; or a list.
        backbone_weights: Backbone weights of every network: imagenet, a FILE, or none (random).
        task: For a2s-v2: c, d, o or t (default: o for videos, c for still images).
        engine: Flow engine (default: that of existing flow, else raft_large; dis on a CPU).
        weights: RAFT weights: a file, which also selects its network, or a name such as C_T_V1.
        updates: RAFT iterations per frame pair (default: 20).
        tolerance: Stop RAFT for a pair once an iteration moves its flow by less than this on
            average, such as 0.1, but not before the third; updates is then the maximum. 0 turns it
            off.
        preset: DIS preset (default: medium).
        precision: Precision of the convolutions of RAFT (default: as in PyTorch, tf32 on NVIDIA
            GPUs since Ampere, else fp32). bf16 may also be faster on a CPU with bf16 instructions;
            see vsodpipe doctor.
        flow_batch: RAFT batch size in frame pairs (default: by device).
        compile: On an NVIDIA GPU, run RAFT with its own Triton kernels and CUDA graphs. They have
            not yet run on a real card.
        memory: Limit of RAFT's peak memory, RAM or VRAM (default: what is free).
        max_side: Compute flow on frames downscaled to this longest side in pixels; 0 turns it off.
        out: Folder for runs, table and report (default: runs/NAME).
        manifests: Folder for the manifest.
        dry_run: Only print the plan.
        force: Replace flow and maps of other settings, but never a run.
        cluster: Dask cluster: local:N for N processes, or the tcp:// address of a scheduler.
        device: auto, cpu, cuda, cuda:1, xpu or mps.
        data: Data root (default: $VSODPIPE_DATA or ./datasets).
        cuts: none: the videos have no cuts, however much two frames differ, as in a time lapse
            (default: as in the existing result, else auto, which detects cuts).
        allow_outdated: Use the data as it is stored, even if its sources have changed.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe run --json` prints. Raises VsodpipeError.
    """

def datasets(
    name: str | Path | None = None, *, data: str | Path | None = None, quiet: bool = False
) -> dict[str, Any]:
    """List datasets and what is installed, or show how to get one.

    Args:
        name: Dataset to describe (default: list all).
        data: Data root (default: $VSODPIPE_DATA or ./datasets).
        quiet: Print warnings and errors only.

    Returns what `vsodpipe datasets --json` prints. Raises VsodpipeError.
    """

def stats(
    *names: str | Path | Iterable[str | Path],
    sort: str | Path | None = None,
    reverse: bool = False,
    csv: str | Path | None = None,
    preview: str | Path | None = None,
    masks_as: Literal["white", "black", "objects", "alpha", "auto"] | None = None,
    cluster: str | Path | None = None,
    data: str | Path | None = None,
    force: bool = False,
    class_: str | Path | Iterable[str | Path] | None = None,
    void: str | Path | Iterable[str | Path] | None = None,
    cuts: Literal["auto", "none"] | None = None,
    allow_outdated: bool = False,
    quiet: bool = False,
) -> dict[str, Any]:
    """Measure motion, image quality and masks, and find duplicates. Motion is in percent of the
    diagonal for each frame. Results are kept, so only new videos are measured. To select frames
    by these columns, use manifest --where.

    Args:
        names: Datasets, folders, stores or manifests.
        sort: Sort the videos and list the worst frames by one of: motion, camera_motion,
            object_motion, warp_error, brightness, sharpness, mask_area, mask_jump. The highest come
            first; of brightness and sharpness, the lowest.
        reverse: Sort the other way round.
        csv: Write a row for each frame to this .csv file.
        preview: Write the worst frames, or else the findings, as a sheet: .jpg or .png.
        masks_as: What counts as foreground in the masks (default: as before, else auto).
        cluster: Dask cluster: local:N for N processes, or the tcp:// address of a scheduler.
        data: Data root (default: $VSODPIPE_DATA or ./datasets).
        force: Measure all videos again.
        class_: The foreground: a number or R,G,B in mask images, or a class of exported labels; or
            a list.
        void: Unlabelled pixels: a number or R,G,B in mask images, or none; or a list.
        cuts: none: the videos have no cuts, however much two frames differ, as in a time lapse
            (default: as in the existing result, else auto, which detects cuts).
        allow_outdated: Use the data as it is stored, even if its sources have changed.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe stats --json` prints. Raises VsodpipeError.
    """

def export(
    *names: str | Path | Iterable[str | Path],
    layout: Literal["dpa", "tmo", "ianet", "a2s", "smcf", "davsod"],
    out: str | Path,
    data: str | Path | None = None,
    allow_outdated: bool = False,
    quiet: bool = False,
) -> dict[str, Any]:
    """Write datasets in the layout of a published code base, as a folder that can be sent.

    Args:
        names: Datasets, groups, stores, or .json manifests.
        layout: Published code base whose layout to write.
        out: Output folder: new, or of an earlier export.
        data: Data root (default: $VSODPIPE_DATA or ./datasets).
        allow_outdated: Use the data as it is stored, even if its sources have changed.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe export --json` prints. Raises VsodpipeError.
    """

def synthetic(
    name: str | Path,
    *,
    videos: int,
    seed: int = 0,
    images: str | Path | None = None,
    processes: int | None = None,
    data: str | Path | None = None,
    force: bool = False,
    quiet: bool = False,
) -> dict[str, Any]:
    """Render synthetic videos with ground-truth masks, for training without real data.

    Args:
        name: Name of the new dataset, such as SYNTHETIC_train.
        videos: Number of videos; each has three frames.
        seed: Random seed.
        images: Dataset of still images with masks, whose objects move through the videos.
        processes: Number of processes (default: one per core).
        data: Data root (default: $VSODPIPE_DATA or ./datasets).
        force: Replace existing results.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe synthetic --json` prints. Raises VsodpipeError.
    """

def inspect(
    file: str | Path, *, network: str | Path | Iterable[str | Path] | None = None
) -> dict[str, Any]:
    """Identify a weights file: its network, its origin, its FLOPs, and whether it loads.

    Args:
        file: Weights file or run folder.
        network: Python file of your own network, if the run used one.

    Returns what `vsodpipe inspect --json` prints. Raises VsodpipeError.
    """

def download(
    *names: str | Path | Iterable[str | Path], out: str | Path | None = None, quiet: bool = False
) -> dict[str, Any]:
    """Download pretrained weights in advance, to work offline.

    Args:
        names: Networks and flow engines, such as objects, dbsnet, raft_large (default: all).
        out: Also copy the files to this folder, for an offline machine.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe download --json` prints. Raises VsodpipeError.
    """

def pseudo_labels(
    *,
    checkpoint: str | Path,
    manifest: str | Path,
    out: str | Path,
    task: str | Path | None = None,
    dataset: str | Path | Iterable[str | Path] | None = None,
    crf: Literal["dss", "a2s"] = "a2s",
    batch: int = 0,
    device: str | Iterable[str] = "auto",
    force: bool = False,
    allow_outdated: bool = False,
    quiet: bool = False,
) -> dict[str, Any]:
    """Generate pseudo-labels with a trained a2s network, for stage 2 of A2S-v2.

    Args:
        checkpoint: Run folder or checkpoint of a2s.
        manifest: Manifest (.json, .txt, .csv), dataset, folder or store; a name, path or URL.
        out: Output folder for the labels and their manifest.
        task: Label the training sets of this task: c, d, o or t.
        dataset: Use only this dataset of the manifest; or a list.
        crf: Parameters of the dense CRF.
        batch: Batch size; 0 means 8 frames on CUDA, else 1 frame or clip.
        device: auto, cpu, cuda, cuda:1, xpu or mps.
        force: Replace existing results.
        allow_outdated: Use the data as it is stored, even if its sources have changed.
        quiet: Print warnings and errors only.

    Returns what `vsodpipe pseudo-labels --json` prints. Raises VsodpipeError.
    """
