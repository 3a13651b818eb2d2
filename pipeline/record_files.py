"""The names of all record files that vsodpipe writes beside data, and what each of them is for.

Existing projects contain these names, so they never change. The format of a record is defined by
its writer.

Several records mark a folder as the result of a command. Without its record, the command *refuses
the folder*, because the files could be the user's own; delete the whole folder to rebuild it.
"""

# Imported datasets

IMPORT = "import.json"
"""In a dataset folder: the card, sources and options of its imports.

Writer: `datasets.importing.import_record`.
Reader: later imports, `manifest` and `trace`.
If deleted: the folder no longer counts as imported, so its options are forgotten and changed
    sources go unnoticed.
"""

IMPORTED_VIDEOS = ".videos.json"
"""In the folder of a dataset of `import --own`: the path, content and labels of each video.

Writer: `datasets.importing.dataset_record`.
Reader: the same module, for updates, `trace` and the check for outdated data.
If deleted: the next import derives it from the dataset, as for one of an earlier release.
"""

IMPORT_SOURCES = ".sources.json"
"""In a dataset folder: the digests of the source files.

Writer: `datasets.importing.source_record`.
Reader: the same module, for `trace` and for the warnings of other commands.
If deleted: edited sources can go unnoticed until the next import.
"""

DECODED_FRAMES = ".source.json"
"""In a folder of decoded frames: their video file and stride.

Writer: `datasets.importing.video_importer`.
Reader: later imports.
If deleted: the next import of the video refuses the folder.
"""

CONVERTED_MASKS = ".import.json"
"""In a folder of imported masks or maps: their source files and encoding.

Writer: `datasets.importing.label_folders` and `datasets.synthetic_dataset`.
Reader: later imports, and `manifest`.
If deleted: the files count as painted by the user, so the next import sets aside what it changes.
"""

ATTRIBUTES = "attributes.csv"
"""In a dataset folder: the attributes of its videos, such as labels. Users may edit it.

Writer: `datasets.importing.attribute_import` and `store.unpack`.
Reader: `datasets.attributes.dataset_file`, for `pack`, `manifest`, `stats`, `eval` and samples.
If deleted: **edited values are lost.** The next import restores those of its tables.
"""

UNFINISHED_IMPORT = ".unfinished"
"""In a dataset folder while it is being imported.

Writer: `datasets.importing.data_folder`.
Reader: `datasets.scanning`, which refuses the dataset.
If deleted: the dataset is used, although videos may be missing.
"""

DELETED_FLOW = ".flow.json"
"""In a dataset folder: the `flow.json` of flow that an update has deleted.

Writer: `datasets.importing.leftovers`.
Reader: `datasets.hints.flow_hints`.
If deleted: the settings of that flow are forgotten.
"""

SOURCES_FOLDER = ".sources"
"""In the data root: unpacked archives, converted labels and uploaded videos.

Writer: `import`, `pack` and `serve`.
Reader: every command, through the links of datasets; updates of stores.
If deleted: **data is lost**, since datasets link to these files, and uploads have no other copy.
"""

ORPHANED_LABELS = ".orphaned-labels.json"
"""Among the uploads of a dataset: the removed videos that each export still labels.

Writer: `service.data.exports`.
Reader: the same module.
If deleted: a new video with the name of a removed one gets its labels.
"""

MANIFEST_MARKS = ".written"
"""In a folder of manifests: a short hash of each manifest and txt list, as it was written.

Writer: every command that writes a manifest, through `manifest.versions`.
Reader: the same commands.
If deleted: the next update sets the old manifests aside, as if they had been edited.
"""

OTHER_STORES = ".stores"
"""In `manifests`: the local stores without a manifest that `pack` has written to other folders.

Writer: `pack.maintenance.store_list`.
Reader: the same module, for `trace` and `update`.
If deleted: these commands need the path of such a store, until it is packed again.
"""

SET_ASIDE = ".set-aside"
"""Beside a result: its previous masks, edited manifests, and whatever may exist nowhere else.

Writer: every update, through `datasets.keeping`, `io.set_aside`, `manifest.versions` and
    `pack.writer.outgoing_labels`.
Reader: only a command that names one of them by its path.
If deleted: **these files are lost.**
"""

UNPACKED_ARCHIVE = ".archive.json"
"""In an unpacked folder: the digest of its archive.

Writer: `io.archive`.
Reader: `io.archive` and `score.archives`.
If deleted: the next use of the archive refuses the folder.
"""

# Other dataset folders

SYNTHETIC_DATASET = ".synthetic.json"
"""In a synthetic dataset: the settings of its clips.

Writer: `datasets.synthetic_dataset`.
Reader: the same module.
If deleted: `synthetic` refuses the folder.
"""

UNPACKED_STORE = ".store.json"
"""In a dataset of `unpack`: the store that it came from.

Writer: `store.unpack`.
Reader: the same module.
If deleted: `unpack` refuses the folder.
"""

INHERITED = ".inherited.json"
"""Beside copied frames: their times, their cuts, and the selection that they came from.

`unpack` writes the times one level higher, into the folder of the video.

Writer: `store.unpack` and `curate.export`; for the times of a video file, `datasets.importing`.
Reader: `manifest.inheritance`.
If deleted: **results change**, since clips span the gaps of a selection, and `eval` takes it for
    the whole dataset. The times are unknown until the next `import` or `unpack`.
"""

EXPORT = ".export.json"
"""In the folder of an export: its layout, its datasets, and the files that it has written.

Writer: `curate.export_folder`.
Reader: the same module.
If deleted: once the datasets have changed, `export` refuses the folder.
"""

PSEUDO_LABELS = "provenance.json"
"""In a folder of pseudo labels: the checkpoint and the data that they came from.

Writer: `train.a2s.pseudo_labels`.
Reader: the same module.
If deleted: `pseudo-labels` refuses the folder.
"""

# Flow

FLOW = "flow.json"
"""In a flow folder: engine, settings, frames and cuts. The flat layout has `VIDEO.flow.json`.

Writer: `flows.compute` and `store.unpack`.
Reader: `flows.records.record`, for every command that uses flow.
If deleted: the files count as another program's flow, with an unknown engine and without cuts.
"""

FITTED_FOLDER = ".fitted"
"""Among the flow images of a list or a published layout: copies at the size of the frames.

Writer: `flows.foreign.conversion`.
Reader: every command, through the manifest.
If deleted: `manifest` has to run again.
"""

FITTED_FLOW = "fitted.json"
"""In `FITTED_FOLDER`: the original flow images. It is no `flow.json`, as it names no engine.

Writer: `flows.foreign.conversion`.
Reader: the same module.
If deleted: `manifest` refuses the folder.
"""

# Stores, besides the zarr metadata that `store.zarr_format` describes

SOURCE_LIST = "sources/zarr.json"
"""In a store of decoded videos: the paths, frames and masks of its sources.

Writer: `pack.sources.decoded`.
Reader: `provenance.records.source_list`.
If deleted: changed sources go unnoticed. An update restores it from the spare copy, or else needs
`--force`.
"""

SPARE_METADATA = "video_offset/metadata.zip"
"""In a store: a copy of its metadata. It lies in an array, where zarr ignores unknown files.

Writer: `pack.transaction.commit`.
Reader: `store.spare_metadata`.
If deleted: damaged metadata cannot be restored.
"""

PACK_JOURNAL = ".pack"
"""In a store: the folder of an unfinished update; `pack.transaction.journal` lists its files.

Writer: `pack.transaction`.
Reader: the next `pack`; readers look for its `commit.json`.
If deleted: the update starts over. If the folder has a `commit.json`, **the store is damaged**.
"""

OUTGROWN_FEATURES = "outgrown.json"
"""In an array of cached features that is unfinished, or whose store has changed: its valid rows.

Writer: `pack.features.outgrown_features`.
Reader: the same module.
If deleted: the features of all frames are computed again.
"""

TRAIN_LEDGER = ".train"
"""Beside stores: the folder that says which stores `train` has packed, and which runs use them.

Writer: `pack.maintenance.ledger`.
Reader: `train` and `pack`.
If deleted: `train` takes these stores for the user's, and never deletes them.
"""

# Runs and their results

RUN = "run.json"
"""In a run: the network, the manifest, and hashes of the data and the initial weights.

Writer: `train.run_folder`.
Reader: `train`, `eval`, `report` and `trace`.
If deleted: the run cannot be resumed or reported; its checkpoint files still load.
"""

RECIPE = "recipe.toml"
"""In a run: its complete recipe.

Writer: `train.run_folder`.
Reader: `train`, `eval --compare` and `report`.
If deleted: the run cannot be resumed or reproduced.
"""

EVENTS = "events.jsonl"
"""In a run: the loss of each step, and the validation metrics.

Writer: `train.logs`.
Reader: `report` and `serve`.
If deleted: the training curves are lost.
"""

BAD_BATCH = "bad_batch.json"
"""In a run whose loss became NaN: the samples of that step.

Writer: `train.checks`.
Reader: the user.
If deleted: only that list is lost.
"""

A2S_CHAIN = "chain.json"
"""In a run of `a2s-v2`: its options.

Writer: `train.a2s.chain`.
Reader: the same module, and `serve`.
If deleted: the chain cannot be resumed; its stages remain ordinary runs.
"""

A2S_SCORES = "scores-a2s.json"
"""In the second stage of `a2s-v2`: its metrics, with the hash of its weights.

Writer: `train.a2s.chain`.
Reader: the same module.
If deleted: the next call evaluates again.
"""

MAPS = "maps.json"
"""In a folder of saliency maps: the weights, frames and flow that they came from.

Writer: `predict`.
Reader: `test`, `eval` and `trace`.
If deleted: the maps count as another program's, and `test` refuses the folder.
"""

SCORES = "scores.json"
"""In a run: the metrics of its saliency maps.

Writer: `score.saved` and `train.a2s.chain`.
Reader: `report`, `trace` and `serve`.
If deleted: the metrics are computed again.
"""

BASELINE = ".baseline.json"
"""In the maps of a baseline of `run`: their inputs.

Writer: `run.baselines`.
Reader: the same module.
If deleted: `run` refuses the folder.
"""

# Unfinished results, in a hidden folder beside their final path

PLAN = ".plan"
"""The record that the result will have.

Writer: `io.derived` and `flows.output.draft`.
Reader: the same modules, to resume.
If deleted: the result starts over.
"""

JOURNAL = ".journal"
"""The flow files of a video that are finished.

Writer: `flows.records.journal`.
Reader: the same module, to resume.
If deleted: the flow of the video starts over.
"""

OVERLAY_FLOW_FOLDER = ".flow"
"""In unfinished maps: the flow images for the overlay video.

Writer: `predict.video_maps`.
Reader: the same module, to resume.
If deleted: that flow is computed again.
"""

TRACKING_FOLDER = ".handovers"
"""In unfinished maps: the tracking states of the latest clips.

Writer: `predict`.
Reader: `predict`, for the next clip and to resume.
If deleted: earlier clips have to be tracked again.
"""

LOCK = ".vplock"
"""In a folder while a process changes it; also the suffix of any other lock file.

Writer: `runtime.locks`.
Reader: the same module.
If deleted: nothing is lost, unless a command is running: a second one could then write there.
"""

# The server

SERVICE_FOLDER = ".service"
"""In the data root: the folder of the next three records, of logs, and of uploads.

Writer: `service`.
Reader: `service`.
If deleted: the jobs are forgotten, and the uploads in this folder are lost.
"""

JOB_QUEUE = "jobs.sqlite"
"""The queued, running and finished jobs.

Writer: `service.jobs.queue`.
Reader: the same module.
If deleted: unfinished jobs do not resume.
"""

UPLOAD = "upload.json"
"""In the folder of an upload: its metadata and its job.

Writer: `service.data.upload`.
Reader: the same module, and `service.jobs.results`.
If deleted: the file has to be uploaded again.
"""

WATCH = "watch.json"
"""The videos that `serve --watch` has processed.

Writer: `service.data.watch`.
Reader: the same module.
If deleted: all videos of the watched folder are processed again.
"""

# The user's cache, `~/.cache/vsodpipe`

DIGEST_CACHE = "digests.sqlite"
"""The content hashes of files, by their size and time.

Writer: `io.fingerprints`.
Reader: the same module.
If deleted: each file is read once more.
"""

PIXEL_CACHE = "pixels"
"""The results of the check of frame order and mask pairing.

Writer: `datasets.pixels.pixel_check`.
Reader: the same module.
If deleted: the check runs once more.
"""

STATS_CACHE = "stats"
"""The thumbnails and statistics of videos.

Writer: `stats.results`.
Reader: the same module.
If deleted: the statistics are computed again.
"""

DERIVED_CACHE = "derived"
"""The features and resized stores of data that cannot be written to; also in `--cache-dir`.

Writer: `train.packing`.
Reader: the same module.
If deleted: the next training computes them again.
"""
