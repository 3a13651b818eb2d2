"""The responses of the API, which FastAPI checks and describes. Requests are with their routes."""

from typing import Any, Literal

from pydantic import BaseModel, ConfigDict
from starlette.responses import Response

JobState = Literal["queued", "waiting", "running", "done", "failed", "cancelled"]
BINARY = {"schema": {"type": "string", "format": "binary"}}


def declare_content(*media_types: str, statuses: tuple[int, ...] = (200,)) -> dict[str, Any]:
    """Return the arguments of a route that responds with a file or text."""
    content = {
        media_type: {"schema": {"type": "string"}} if media_type.startswith("text/") else BINARY
        for media_type in media_types
    }
    responses = {status: {"content": content} for status in statuses}
    return {"response_class": Response, "responses": responses}


class _Body(BaseModel):
    model_config = ConfigDict(extra="allow", use_attribute_docstrings=True)


class Error(_Body):
    """The cause of a refusal, and a remedy."""

    error: str


class Health(_Body):
    """The server starts jobs."""

    ok: bool


class AuthStatus(_Body):
    """Whether the request has the token."""

    ok: bool


class Job(_Body):
    """A command that runs on the server. Times are in seconds since the epoch."""

    id: int
    kind: str
    arguments: dict[str, Any]
    command: str
    title: str
    sender: str | None
    """What the client has stated in the header X-Sender, such as USER@MACHINE."""
    state: JobState
    waits_for: list[int]
    """The jobs directly ahead of a waiting job. A queued job waits only for a free slot."""
    code: int | None
    created: float
    started: float | None
    ended: float | None
    progress: dict[str, Any] | None
    message: str | None
    warnings: list[str]
    """The first warnings of a job that has ended. Its log has all."""
    page_message: str | None
    """`message` as the web page words it, without options of the shell."""
    page_warnings: list[str]
    unconfirmed: list[str]
    """If it has stopped for `--confirm`: the values with which it would go on."""
    summary: Any
    """What the command prints with --json."""


class JobPage(_Body):
    """Some jobs, and the value of `before` for older ones."""

    jobs: list[Job]
    next: int | None


class Changes(_Body):
    """What has changed since an earlier response."""

    cursor: str
    is_complete: bool
    """False if more may have changed, as after a restart of the server."""
    jobs: list[Job]
    deleted: list[int]
    has_uploads: bool
    """Whether files were uploaded or removed."""


class ResultFile(_Body):
    """A file of a prediction."""

    name: str
    url: str
    form: str
    label: str


class VideoResult(_Body):
    """The files of one predicted video."""

    video: str
    files: list[ResultFile]


class JobResults(_Body):
    """The videos of a `predict` job, or the URLs that a `pack` job has written."""

    videos: list[VideoResult]
    store: str | None = None
    manifest: str | None = None


class Upload(_Body):
    """The state of an upload, with the fields of its request."""

    id: str
    name: str
    bytes: int
    offset: int
    """The bytes that have arrived."""
    job: int | None
    sender: str | None = None
    left_out: list[str] = []
    """After the last bytes for `sources`: the files that are no videos, frames or labels."""


class UploadList(_Body):
    """The unfinished uploads."""

    uploads: list[Upload]


class Copies(_Body):
    """The files that one client has sent for a dataset, or for one `flow` command."""

    folder: str
    dataset: str | None
    sender: str | None
    files: int
    bytes: int
    largest: list[str]
    """The names of the largest files."""
    sent: float
    """When the client has last used them, in seconds since the epoch."""
    used_by: list[str]
    """The datasets, stores and manifests that refer to them."""
    expires: float | None
    """When they are deleted; null while they are used."""


class CopiesList(_Body):
    """All folders of copies."""

    copies: list[Copies]


class SourceVideo(_Body):
    """An uploaded video file or folder of frames."""

    name: str
    stem: str
    bytes: int


class Sources(_Body):
    """The uploads of a dataset."""

    name: str
    videos: list[SourceVideo]
    pack_arguments: dict[str, str]


class SourcesList(_Body):
    """The uploads of all datasets."""

    sources: list[Sources]


class ManifestLoss(_Body):
    """What a manifest loses with a video."""

    name: str
    emptied: list[str]
    is_deleted: bool


class RemovalPlan(_Body):
    """What would go with an uploaded video, its masks, or an export."""

    masks: int
    others: list[str]
    """With `only_masks`: further videos that lose their masks, as these are in the same export."""
    losses: list[str]
    """Sentences on the labels of other videos, and on unfinished runs."""
    is_stored: bool
    is_last: bool
    manifests: list[ManifestLoss]


class RemovalStart(_Body):
    """The job of a removal, if it needs one."""

    job: Job | None


class StoreSummary(_Body):
    """A store of a dataset."""

    url: str
    dataset: str
    bytes: int
    videos: int
    frames: int
    masks: int
    size: list[int] | None
    compression: str
    fingerprint: str | None
    engine: str | None


class FlowSummary(_Body):
    """One kind of flow of a dataset."""

    form: str
    fingerprint: str
    engine: str
    videos: int


class DatasetSummary(_Body):
    """A dataset of the data root."""

    name: str
    form: Literal["folder", "store"]
    is_official: bool = False
    videos: int
    frames: int
    masks: int
    bytes: int
    flow: list[FlowSummary]
    stores: list[StoreSummary]
    manifests: list[str]
    problem: str | None


class DatasetList(_Body):
    """All datasets."""

    datasets: list[DatasetSummary]


class VideoSummary(_Body):
    """A video with its numbers of frames and masks."""

    name: str
    frames: int
    masks: int


class VideoList(_Body):
    """The videos of a dataset."""

    name: str
    videos: list[VideoSummary]
    flow_arguments: dict[str, Any]
    outdated: list[str] = []


class FrameUrls(_Body):
    """The images of a frame."""

    name: str
    img: str | None
    gt: str | None
    flow: str | None
    objects: str | None = None


class MapUrls(_Body):
    """The saliency maps of a run, by frame."""

    run: str
    files: list[str | None]


class FrameList(_Body):
    """The frames of a video."""

    name: str
    size: list[int] | None
    frames: list[FrameUrls]
    maps: list[MapUrls]


class SplitSummary(_Body):
    """One dataset of a manifest."""

    dataset: str
    origin: str
    split: str | None
    where: list[str]
    videos: list[str]
    frames: int


class ManifestSummary(_Body):
    """A manifest below /manifests."""

    name: str
    modified: float
    is_outdated: bool
    hold_out: float | str | None
    splits: list[SplitSummary]


class ManifestList(_Body):
    """The manifests of a dataset."""

    manifests: list[ManifestSummary]


class Statistics(_Body):
    """With a `version`, it also has the keys that `stats --json` prints."""

    version: str | None


class SelectionTerm(_Body):
    """One term of an expression, and the frames that it removes."""

    text: str
    range: dict[str, Any] | None
    removed: int
    undefined: int


class Selection(_Body):
    """What an expression keeps."""

    videos: int
    frames: int
    terms: list[SelectionTerm]
    kept: list[int]
    """The number of frames of each video."""
    bits: str
    """One bit for each frame, in base64."""
    counts: dict[str, list[int]]


class RunScores(_Body):
    """The main metrics of a run on a dataset."""

    method: str
    dataset: str
    scores: dict[str, float]
    notes: list[str]
    fault: str | None
    is_outdated: bool
    """Whether weights, maps or data have changed since. Then `scores` is empty."""


class RunSummary(_Body):
    """A training run. `weights` and `reports` are URLs."""

    name: str
    model: str
    stages: list[str]
    manifest: str | None
    started: float
    bytes: int
    checkpoints: list[str]
    weights: list[str]
    """The checkpoints that `test` and `predict` use."""
    maps: list[str]
    scores: list[RunScores]
    reports: list[str]
    outdated_reports: list[str]
    """Those of the `reports` that lack its latest weights or metrics."""
    is_report_outdated: bool
    """Whether that is so for the first one."""
    state: Literal["training", "unfinished", "finished"]
    is_validated: bool | None
    """Whether the training has validation videos; null before its first step."""
    jobs: list[Job]
    """Its latest training, and the latest evaluation after that, without their summaries."""
    continue_arguments: dict[str, Any] | None
    """For an unfinished run, the arguments of a `train` job that continues it."""
    obstacle: str | None
    """Why an unfinished run cannot continue."""


class RunList(_Body):
    """All runs."""

    runs: list[RunSummary]


class Obstacles(_Body):
    """Network -> stage -> why it cannot train. The default recipe is the stage ""."""

    obstacles: dict[str, dict[str, str]]


class StageCurves(_Body):
    """The loss of a stage, averaged over `every` steps."""

    steps: int
    every: int
    loss: list[float]


class Curves(_Body):
    """The curves of a run."""

    stages: list[StageCurves]


class Machine(_Body):
    """The defaults that suit the server, each network's stages, and each engine's description."""

    has_gpu: bool
    engine: str
    network: str
    size: list[int]
    networks: dict[str, list[str]]
    engines: dict[str, str]
