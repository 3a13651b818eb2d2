"""The table of cards in docs/datasets.md: `PYTHONPATH=tests python -m helpers.card_table`."""

from vsodpipe.datasets import card
from vsodpipe.datasets.inventory import describe_size


def markdown() -> str:
    lines = ["| card | dataset | content |", "| --- | --- | --- |"]
    for one in card.load_cards().values():
        is_image = one.kind == "image"
        splits = ", ".join(
            f"`{one.get_dataset_name(name)}` ("
            + describe_size(
                one.kind, None if is_image else s.count, s.count if is_image else s.frames
            )
            + ")"
            for name, s in one.splits.items()
        )
        inputs = "".join(f" + {kind}" for kind in one.auxiliary)
        sparse = "" if one.annotation == "dense" else f"; masks: {one.annotation}"
        lines.append(f"| {one.key} | {one.title + inputs} | {splits}{sparse} |")
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    print(markdown(), end="")
