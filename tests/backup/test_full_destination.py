"""A prune frees a destination that has no room for its lock or for a new index file."""

import pytest

from backup.servers import SECRET, USER, faulty, rest_server
from backup.worker import Failed, Lun, Repository, fill_up
from harness.model import MIB
from snapshots.site import mount


def backed_up(path):
    """A repository without a reserve, in which the middle one of three backups has a pack of its own."""
    repository, lun = Repository.empty(path), Lun(2 * MIB)
    repository.backup(lun)
    lun.change(0, 1, lun.size)
    old = repository.backup(lun)["backup"]
    lun.change(0, seed=2)
    new = repository.backup(lun)["backup"]
    (path / ".sanctum-reserve").unlink(missing_ok=True)
    return repository, lun, old, new


@pytest.mark.parametrize(("kind", "size"), [("ext4", 48), ("xfs", 320), ("btrfs", 128)])
def test_the_reserve_lets_a_prune_rewrite_packs_on_a_full_disk(context, kind, size):
    place = mount(context, kind, size * MIB)
    repository, old = Repository.empty(place / "nas"), []
    # The newer backup of each device needs a third of the older one's pack.
    for seed in range(2):
        lun = Lun(3 * MIB, identity=f"naa.{seed}")
        lun.change(0, seed, lun.size)
        old.append(repository.backup(lun)["backup"])
        lun.change(0, seed, MIB)
        repository.backup(lun)
    fill_up(place)
    repository.prune(old[0], grace_hours=20)
    fill_up(place)
    assert repository.prune(old[1]) > 3 * MIB
    assert repository.verify() == 2


@pytest.mark.parametrize("kind", ["ext4", "xfs"])
def test_a_completely_full_disk_is_freed_without_a_reserve(context, kind):
    place = mount(context, kind, 320 * MIB)
    repository, lun, old, new = backed_up(place / "nas")
    fill_up(place)
    with pytest.raises(Failed, match="Full: .* cannot write locks/.* --free-now"):
        repository.prune(old, grace_hours=20)
    assert repository.run("List")[1:] == [old, new]
    fill_up(place)
    assert repository.prune(old) > 2 * MIB
    assert repository.restore(new) == lun.data()
    assert "no errors were found" in repository.restic("check", "--read-data")
    # A prune of another host would fail if the deletion were not recorded.
    Repository(repository.path, known={"backups": [old["id"]]}).prune()


def test_a_prune_reports_that_it_has_no_room_to_rewrite_a_pack(context):
    place, lun = mount(context, "ext4", 24 * MIB), Lun(4 * MIB)
    repository = Repository.empty(place / "nas")
    lun.change(0, 1, lun.size)
    old = repository.backup(lun)["backup"]
    lun.pieces[0] = lun.pieces[0][: 3 * MIB] + bytes(MIB)
    lun.changed["cut-0"].add(0)
    repository.backup(lun)
    fill_up(place)
    assert repository.run({"Prune": {"forget": [old["id"]], "grace_hours": 0}})["lacks_room"]
    (place / "filler").unlink()
    assert not repository.run({"Prune": {"forget": [], "grace_hours": 0}})["lacks_room"]


def test_a_prune_without_a_lock_respects_a_running_backup(context):
    place = mount(context, "ext4", 24 * MIB)
    repository, lun, old, _ = backed_up(place / "nas")

    def prune(_):
        fill_up(place)
        with pytest.raises(Failed, match="Locked: "):
            Repository(repository.path).prune(old)
        (place / "filler").unlink()

    lun.change(0, seed=3)
    lun.before_read = prune
    repository.backup(lun)
    assert repository.verify() == 4


@pytest.mark.parametrize("mishap", ["stays full", "another backup"])
def test_an_interrupted_prune_of_a_full_server_loses_nothing(tmp_path, mishap):
    direct, lun, old, new = backed_up(tmp_path / "nas")
    backups = [new]

    def fault(request):
        if mishap == "another backup" and request.startswith("DELETE /snapshots/"):
            # This backup uses the pack that the prune is about to delete.
            lun.change(0, 1, lun.size)
            backups.append(direct.backup(lun)["backup"])
        if request.startswith("POST /"):
            (direct.path / request.removeprefix("POST /")).unlink()
            return 507
        return None

    with rest_server(direct.path, "--cache-objects=false") as url, faulty(url, fault) as proxy:
        full = Repository(direct.path, destination={"Rest": {"url": proxy, "login": [USER, SECRET]}})
        with pytest.raises(Failed, match="Full: " if mishap == "stays full" else "Locked: another program changed"):
            full.prune(old)
    assert direct.restore(backups[-1]) == lun.data()
    # The data of the deleted packs recurs.
    lun.change(0, 1, lun.size)
    assert direct.restore(direct.backup(lun)["backup"]) == lun.data()
    direct.prune()
    assert direct.verify() == 2 + len(backups)
