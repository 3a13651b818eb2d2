"""The method of `motion`, which segments what moves independently of the camera.

Each frame is compared with the previous and the next one, at half the input size:

1. `camera` fits the camera's motion to the optical flow. What remains is the residual flow.
2. `features` stacks the residual flow, the photometric errors of warping by the flow and by the
   camera's motion, the position and the colour of each pixel.
3. `unet` maps these features to saliency logits.
4. `refinement` runs the U-Net twice more. It then also gets its previous saliency map, and from
   `colour_model` how typical each pixel's colour is of the object in this clip.

Training needs no real videos: `training` has the loss and the perturbations of the inputs, and
`synthetic_clips` animates still images.

`temporal` (shots, warping between any two frames) and `resizing` also serve `objects`.
"""
