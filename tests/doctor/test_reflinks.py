"""The check that images lie on a file system with reflinks."""

from __future__ import annotations

from doctor.site import site
from harness.runner import case
from snapshots.site import mount
from wire.storage import small
from wire.support import own

MIB = 1 << 20


@case(seconds=90, needs=("sanctum",))
def test_images_without_reflinks_get_a_note(context):
    places = {kind: mount(context, kind, 512 * MIB) for kind in ("xfs", "btrfs", "ext4")}
    places["tmpfs"] = small(context, 8 * MIB)
    server = own(context).server
    for kind, place in places.items():
        server.cli.run("device", "create", "image", kind, "--size=1M", f"--path={place}/disk.img")
    server.stop()
    before = [sorted(place.iterdir()) for place in places.values()]
    with site(context) as hosts:
        answer = hosts.as_san("--data-dir", str(server.data_dir))
        fresh = hosts.as_san("--data-dir", str(places["xfs"] / "not-created"))
    found = {one["subject"]: one for one in answer.report["findings"] if one["check"] == "reflinks"}
    verdicts = {kind: found[str(place)]["verdict"] for kind, place in places.items()}
    assert verdicts == {"xfs": "ok", "btrfs": "ok", "ext4": "note", "tmpfs": "note"}
    assert "XFS" in found[str(places["ext4"])]["mend"]
    assert answer.exit == 0, answer.text
    assert fresh.verdict("reflinks") == "ok"
    assert [sorted(place.iterdir()) for place in places.values()] == before
