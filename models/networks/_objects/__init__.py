"""The method of `objects`, which segments the whole object that moves.

Motion alone reveals only parts: half a car, the neck of a swan. Two frozen, pretrained networks
complete them: DINOv2 knows what belongs together, and SAM 2 segments exactly. Both are expensive,
so they run on keyframes only, about every eighth frame. Each shot of a clip passes these steps:

1. `motion_prior`: the network `motion` predicts what moves, in every second frame. `distractors`
   removes what moves much less than the rest, such as swaying spectators.
2. `coarse_mask`: in each keyframe, the `head` turns the motion prior and the tokens of DINOv2 into
   a coarse mask of the whole object. It zooms in on small objects through `crops`.
3. `prompting`: SAM 2 (`sam2`) segments each keyframe, prompted with the box and the coarse mask.
   Each segmentation gets a score.
4. `tracking`: the best keyframes serve as the memory of SAM 2 to correct the others. This is the
   only step that depends on the previous clip of a video, through a `TrackingState`.
5. `propagation`: the frames between keyframes get their masks by `interpolation` along the optical
   flow. Where the flow fails, SAM 2 tracks the object into further keyframes.

`Objects.detect` runs steps 1 to 3, `Objects.track` step 4, and `Objects.propagate` step 5.

Only the head is trained (`training`, `training_cache`), on still images with masks and never on a
video: `mask_corruption` turns ground-truth masks into imitations of the motion prior.

`masks` has the boxes, crops and connected components that all steps use. A change of any constant
in these modules changes the saliency maps: raise `REVISION` in `objects.py` with it.
"""
